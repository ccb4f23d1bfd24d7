//! The declarative first start: one node creates the cluster and runs the `initialize` requests.
//!
//! **One cluster.** Only the node at the `retry_join` address that sorts first may initialize, and
//! only after every listed node has reported that it belongs to no cluster.
//!
//! **All or nothing.** A marker file exists from before the first write until the root token is
//! revoked. In that time the node serves no client and admits no peer, so nothing depends on its
//! data. A start that finds the marker deletes the data and begins again.

mod sources;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use bytes::Bytes;
use conclave_core::{Error, ErrorCode, Operation, PassCodes, ReadLevel, Request, Token};
use conclave_gateway::Hangup;
use conclave_gateway::{InitRequest, Service as _};
use serde_json::{Value, json};

use super::Node;
use super::phase::Phase;
use crate::commands::rejoin::parts_in;
use crate::config::InitialRequest;
use crate::files::write_private;
use crate::peer::{PeerStatus, probe};
use sources::History;

impl Node {
    /// Initializes the cluster if the configuration requests it and this node is the one to do it.
    pub(super) fn spawn_first_start(&self) {
        if self.config.initialize.is_empty() || self.config.storage.join_as_non_voter {
            return;
        }
        let node = self.me();
        let first_start = async move {
            if node.become_initializer().await
                && let Err(error) = Box::pin(node.run_first_start()).await
            {
                node.end_with(format!(
                    "initialization failed, and begins again at the next start: {error:#}"
                ));
            }
        };
        self.ports.spawn.spawn("first start", Box::pin(first_start));
    }

    /// Refuses clients and peers while a restart would discard this node's data.
    pub(super) fn check_not_initializing(&self) -> Result<(), Error> {
        if self.initializing.load(Ordering::Acquire) {
            let message = "this node is running its `initialize` requests; try again";
            return Err(Error::new(ErrorCode::Unavailable, message));
        }
        Ok(())
    }

    /// Waits until this node may initialize. Returns false once it belongs to a cluster.
    async fn become_initializer(&self) -> bool {
        let is_new = || matches!(self.phase(), Phase::Alone) && self.identities.load().is_none();
        let mut logged = String::new();
        while is_new() {
            let is_ready = async {
                self.check_peers_are_new().await?;
                if self.seal.has_key_service() {
                    self.seal.make_keys().await?;
                }
                anyhow::Ok(())
            };
            let Err(reason) = is_ready.await else {
                let _one = self.transition.lock().await;
                let chosen = is_new();
                self.initializing.store(chosen, Ordering::Release);
                return chosen;
            };
            if reason.to_string() != logged {
                logged = reason.to_string();
                tracing::info!("not initializing a cluster: {logged}");
            }
            self.ports.clock.sleep(PROBE_INTERVAL).await;
        }
        false
    }

    async fn check_peers_are_new(&self) -> anyhow::Result<()> {
        let mut addresses = self.retry_join_addresses();
        addresses.sort();
        for (index, address) in addresses.iter().enumerate() {
            match probe(&self.tls, &self.ports, address).await {
                Some((PeerStatus::Alone, pin)) => ensure!(
                    index > 0 || pin == self.tls.pin(),
                    "that is left to {address}, whose `retry_join` must list all voters and itself"
                ),
                Some(_) => bail!("{address} already belongs to one"),
                None => bail!("{address} does not respond, and may belong to one"),
            }
        }
        Ok(())
    }

    async fn run_first_start(&self) -> anyhow::Result<()> {
        let directory = &self.config.storage.path;
        write_private(&directory.join(MARKER), MARKER_TEXT.as_bytes())?;
        let created = self.initialise(InitRequest { shares: 0, threshold: 0 }).await;
        let root_token = created.map_err(with_detail)?.root_token;
        let mut history = History::default();
        for request in &self.config.initialize {
            let outcome = self.run_initial_request(request, &root_token, &mut history).await;
            match outcome.with_context(|| format!("request `{}`", request.name)) {
                Ok(()) => tracing::info!(request = request.name, "ran an `initialize` request"),
                Err(error) if request.allow_failure => tracing::warn!("{error:#}"),
                Err(error) => return Err(error),
            }
        }
        let revoke = json!({"path": "auth/token/revoke-self"});
        let revoked = self.send_locally(Operation::Write, &revoke, &root_token).await;
        revoked.context("revoking the root token")?;
        remove_marker(directory)?;
        self.initializing.store(false, Ordering::Release);
        tracing::info!("the cluster is initialized, and its root token is revoked");
        Ok(())
    }

    async fn run_initial_request(
        &self,
        request: &InitialRequest,
        root_token: &str,
        history: &mut History,
    ) -> anyhow::Result<()> {
        let mut fields = request.fields.clone();
        tokio::task::block_in_place(|| history.evaluate(&mut fields, &request.base))?;
        let response = self.send_locally(request.operation, &fields, root_token).await?;
        history.add(&request.name, fields, response);
        Ok(())
    }

    /// Sends `path`, `data` and `token` of `fields` through the usual pipeline, audit included.
    async fn send_locally(
        &self,
        operation: Operation,
        fields: &Value,
        root_token: &str,
    ) -> anyhow::Result<Value> {
        let path = fields["path"].as_str().context("`path` must be a string")?;
        let token = match &fields["token"] {
            Value::Null => root_token,
            token => token.as_str().context("`token` must be a string")?,
        };
        let (body, query) = match &fields["data"] {
            Value::Null => Default::default(),
            Value::Object(data) if operation.reads() => {
                let pairs = data.iter().map(|(name, value)| (name.clone(), sources::text(value)));
                (Bytes::new(), pairs.collect())
            }
            data @ Value::Object(_) => (data.to_string().into(), BTreeMap::new()),
            _ => bail!("`data` must be an object"),
        };
        let request = Request {
            id: self.make_request_id(),
            operation,
            path: path.trim_start_matches('/').to_owned(),
            namespace: String::new(),
            token: Some(Token::new(token.to_owned())),
            body,
            query,
            client: None,
            headers: BTreeMap::new(),
            forwarded_from: String::new(),
            idempotency: None,
            read_level: ReadLevel::default(),
            wrap: None,
            codes: PassCodes::default(),
            kv_mount: String::new(),
            time_limit: REQUEST_TIME_MAX,
        };
        let response = self.dispatch(request, Hangup::default()).await.map_err(with_detail)?;
        for warning in &response.warnings {
            tracing::warn!("an `initialize` request returned a warning: {warning}");
        }
        let parse = |json: Option<Bytes>| serde_json::from_slice::<Value>(&json?).ok();
        Ok(json!({"data": parse(response.data), "auth": parse(response.auth)}))
    }
}

/// Deletes the data of an unfinished first start. The caller holds the directory's lock.
pub(super) fn discard_unfinished(directory: &Path) -> anyhow::Result<()> {
    if !directory.join(MARKER).try_exists()? {
        return Ok(());
    }
    tracing::warn!("the last start did not finish its `initialize` requests; discarding its data");
    for part in parts_in(directory) {
        let path = directory.join(part);
        let removed =
            if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.with_context(|| format!("deleting {}", path.display()))?;
        File::open(path.parent().unwrap_or(directory))?.sync_all()?;
    }
    remove_marker(directory)
}

fn remove_marker(directory: &Path) -> anyhow::Result<()> {
    let removed = fs::remove_file(directory.join(MARKER));
    removed.and_then(|()| File::open(directory)?.sync_all()).context("deleting the marker file")
}

/// The error with the detail that is meant for the log.
pub(super) fn with_detail(error: Error) -> anyhow::Error {
    match &error.internal {
        Some(detail) => anyhow!("{error}: {detail}"),
        None => anyhow!("{error}"),
    }
}

const MARKER: &str = "unfinished-first-start";
const MARKER_TEXT: &str = "While this file exists, starting the node deletes its data.\n";
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
const REQUEST_TIME_MAX: Duration = Duration::from_secs(300);
