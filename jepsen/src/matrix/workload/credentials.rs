//! The common part of workloads that issue credentials, check them, and revoke or use them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::driver::Generator;
use crate::http::NodeClient;
use crate::matrix::client::{Client, Connection, Failure};

/// One kind of credential.
pub(super) trait Issuer {
    type Credential: Clone;

    /// The name of [`Self::invalidate`] in the history.
    const INVALIDATE: &str = "revoke";

    async fn set_up(&self, root: &NodeClient) -> anyhow::Result<()>;

    async fn issue(&self, http: &mut Connection, key: usize) -> Result<Self::Credential, Failure>;

    /// `alternate` selects the second way to check, where there are two.
    async fn is_valid(
        &self,
        http: &mut Connection,
        credential: &Self::Credential,
        alternate: bool,
    ) -> Result<bool, Failure>;

    async fn invalidate(
        &self,
        http: &mut Connection,
        credential: &Self::Credential,
    ) -> Result<Value, Failure>;

    /// See [`Generator::finish`].
    async fn finish(&self, _client: &mut Client<'_>) -> anyhow::Result<()> {
        Ok(())
    }
}

/// Each credential is a key of the history, which never contains the credential itself.
pub(super) struct Credentials<I: Issuer> {
    issuer: I,
    next_key: Cell<usize>,
    issued: RefCell<BTreeMap<usize, I::Credential>>,
    /// The keys that are yet to be invalidated. All writers race for the first.
    queue: RefCell<BTreeSet<usize>>,
}

impl<I: Issuer> Credentials<I> {
    pub(super) fn new(issuer: I) -> Self {
        Self {
            issuer,
            next_key: Cell::new(0),
            issued: RefCell::default(),
            queue: RefCell::default(),
        }
    }

    async fn issue(&self, client: &mut Client<'_>) -> Option<usize> {
        let key = self.next_key.replace(self.next_key.get() + 1);
        let issue = async |http: &mut Connection| {
            let credential = self.issuer.issue(http, key).await?;
            self.issued.borrow_mut().insert(key, credential);
            Ok(Value::Null)
        };
        client.invoke("issue", Some(key), Value::Null, issue).await?;
        if !key.is_multiple_of(SURVIVOR_INTERVAL) {
            self.queue.borrow_mut().insert(key);
        }
        Some(key)
    }
}

impl<I: Issuer> Generator for Credentials<I> {
    async fn set_up(&self, root: &NodeClient) -> anyhow::Result<()> {
        self.issuer.set_up(root).await
    }

    async fn write(&self, client: &mut Client<'_>) -> Option<usize> {
        if self.queue.borrow().len() <= client.random.below(QUEUE_MAX) {
            return self.issue(client).await;
        }
        let key = *self.queue.borrow().first()?;
        let credential = self.issued.borrow()[&key].clone();
        let invalidate =
            async |http: &mut Connection| self.issuer.invalidate(http, &credential).await;
        client.invoke(I::INVALIDATE, Some(key), Value::Null, invalidate).await?;
        self.queue.borrow_mut().remove(&key);
        Some(key)
    }

    async fn read(&self, client: &mut Client<'_>, key: usize) -> Option<()> {
        let credential = self.issued.borrow()[&key].clone();
        let alternate = client.random.below(2) == 0;
        let check = async |http: &mut Connection| {
            Ok(json!({"valid": self.issuer.is_valid(http, &credential, alternate).await?}))
        };
        client.invoke("check", Some(key), json!({"alternate": alternate}), check).await.map(drop)
    }

    fn keys(&self) -> Vec<usize> {
        self.issued.borrow().keys().copied().collect()
    }

    async fn finish(&self, client: &mut Client<'_>) -> anyhow::Result<()> {
        self.issuer.finish(client).await
    }
}

/// Longer than any run, and shorter than a clock jump.
pub(super) const TTL: &str = "50m";
/// One credential in this many is never invalidated, and must survive every fault.
const SURVIVOR_INTERVAL: usize = 10;
const QUEUE_MAX: usize = 8;
