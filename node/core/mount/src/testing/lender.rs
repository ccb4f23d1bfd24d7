//! An engine that does nothing but lend, for tests of what becomes of leases.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use serde_json::json;

use crate::{
    Access, Engine, EngineError, Lease, MountOptions, NewLease, Operation, Request, Response,
    Route, Storage,
};

/// What lies outside a cluster and takes the keys that are lent.
pub trait Outside: Send + Sync + 'static {
    /// A key opens from now on.
    fn take(self: Arc<Self>, key: String) -> BoxFuture<'static, Result<(), EngineError>>;

    /// A key opens no more, if it ever did.
    fn give_back<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), EngineError>>;
}

/// Lends keys. `keys/<ttl>` and `keys/<ttl>/<max>` lend one for so many seconds, `fixed/…` one that
/// cannot be renewed.
pub struct Lender {
    /// As [`Engine::kind`].
    pub kind: &'static str,
    /// What the keys are for. Without it they are rows of the mount.
    pub outside: Option<Arc<dyn Outside>>,
}

impl Engine for Lender {
    fn kind(&self) -> &'static str {
        self.kind
    }

    fn routes(&self, _: &MountOptions) -> &'static [Route] {
        &[]
    }

    fn access(&self, _: &MountOptions, _: Operation, _: &str) -> Access {
        Access::Write
    }

    fn lends_outside(&self) -> bool {
        self.outside.is_some()
    }

    fn handle<'a>(
        &'a self,
        request: &'a Request,
        storage: &'a mut dyn Storage,
    ) -> BoxFuture<'a, Result<Response, EngineError>> {
        let mut parts = request.path.split('/');
        let renewable = parts.next() == Some("keys");
        let mut ms = || parts.next().and_then(|part| part.parse().ok()).unwrap_or(0) * 1000;
        let (ttl_ms, max_ttl_ms) = (ms(), ms());
        let key: String = request.unique.iter().map(|byte| format!("{byte:02x}")).collect();
        let private = Bytes::from(key.clone());
        let lease = NewLease { ttl_ms, max_ttl_ms, renewable, private, ..NewLease::default() };
        async move {
            let answer = Response::json(&json!({ "key": key }))?;
            let Some(outside) = &self.outside else {
                storage.put(&row(&key), Bytes::new())?;
                return Ok(answer.lend(lease));
            };
            Ok(answer.lend(lease.after(TAKE_MAX, outside.clone().take(key))))
        }
        .boxed()
    }

    fn revoke<'a>(
        &'a self,
        lease: &'a Lease,
        storage: &'a mut dyn Storage,
    ) -> BoxFuture<'a, Result<(), EngineError>> {
        async move {
            assert!(lease.path.starts_with("keys/") || lease.path.starts_with("fixed/"));
            let key = std::str::from_utf8(&lease.private).expect("a key is hexadecimal");
            match &self.outside {
                Some(outside) => outside.give_back(key).await,
                None => Ok(storage.delete(&row(key))?),
            }
        }
        .boxed()
    }
}

fn row(key: &str) -> String {
    format!("keys/{key}")
}

/// How long it may take until a key opens.
const TAKE_MAX: Duration = Duration::from_secs(1);
