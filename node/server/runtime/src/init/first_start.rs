//! The declarative first start: one node creates the cluster and runs the `initialize` requests.
//!
//! **One cluster.** Only the node at the `retry_join` address that sorts first may initialize, and
//! only after every listed node has reported that it belongs to no cluster. It does not if there are
//! signs of an earlier cluster (`earlier_cluster.rs`).
//!
//! **All or nothing.** A marker file exists from before the first write until the root token is
//! revoked. In that time the node serves no client and admits no peer, so nothing depends on its
//! data. A start that finds the marker deletes the data and begins again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use conclave_core::{Client, ClientRequest, Operation, PassCodes, ReadLevel, Request, Token};
use conclave_gateway::{Hangup, InitRequest, InitResponse};
use conclave_seal::Share;
use serde_json::{Value, json};

use super::sources::{self, History};
use super::{Initializer, SETUP_ADVICE};
use crate::config::InitialRequest;
use crate::data_dir::layout::{remove_first_start_marker, write_first_start_marker};
use crate::errors::with_detail;
use crate::peer::{PeerStatus, probe};

impl Initializer {
    /// Spawns the task that initializes the cluster, if there are `initialize` blocks and this
    /// node's address sorts first.
    pub(crate) fn spawn_first_start(self: &Arc<Self>) {
        self.spawn_recording();
        if self.awaits_operator() {
            tracing::info!("{SETUP_ADVICE}");
        } else if self.replica.is_new() && self.base.config.initialize.is_empty() {
            tracing::info!(
                "waiting to join a cluster; if none exists, run `conclave operator init` on one node"
            );
        }
        if self.base.config.initialize.is_empty() || self.base.config.storage.join_as_non_voter {
            return;
        }
        let this = self.clone();
        let first_start = async move {
            if this.become_initializer().await
                && let Err(error) = Box::pin(this.run_first_start()).await
            {
                this.base.fail(format!(
                    "initialization failed, and begins again at the next start: {error:#}"
                ));
            }
        };
        self.base.ports.spawn.spawn("first start", Box::pin(first_start));
    }

    /// Waits until this node may initialize. Returns false once it belongs to a cluster.
    async fn become_initializer(&self) -> bool {
        let mut logged = String::new();
        while self.replica.is_new() {
            let is_ready = async {
                self.check_peers_are_new().await.inspect_err(|_| self.blocked_by.store(None))?;
                self.check_no_earlier_cluster().await?;
                if self.seals.has_key_service() {
                    self.seals.make_keys().await?;
                }
                anyhow::Ok(())
            };
            let Err(reason) = is_ready.await else {
                let _transition = self.base.lock_transition().await;
                let chosen = self.replica.is_new();
                self.base.set_initializing(chosen);
                return chosen;
            };
            let is_blocked = self.blocked_by.load().is_some();
            if reason.to_string() != logged {
                logged = reason.to_string();
                if is_blocked {
                    tracing::error!("{logged}");
                } else {
                    tracing::info!("not initializing a cluster: {logged}");
                }
            }
            let interval = if is_blocked { BLOCKED_INTERVAL } else { PROBE_INTERVAL };
            self.base.ports.clock.sleep(interval).await;
        }
        self.blocked_by.store(None);
        false
    }

    async fn check_no_earlier_cluster(&self) -> anyhow::Result<()> {
        let evidence = self.find_earlier_cluster().await.map_err(with_detail)?;
        let refusal = evidence.map(|evidence| self.refusal(&evidence));
        self.blocked_by.store(refusal.clone().map(Arc::new));
        refusal.map_or(Ok(()), |refusal| Err(anyhow::anyhow!(refusal)))
    }

    async fn check_peers_are_new(&self) -> anyhow::Result<()> {
        ensure!(self.replica.successor().is_none(), "this node is rejoining a promoted cluster");
        let mut addresses = self.base.retry_join_addresses();
        addresses.sort();
        for (index, address) in addresses.iter().enumerate() {
            match probe(self.replica.tls(), &self.base.ports, address).await {
                Some((PeerStatus::Alone, pin)) => ensure!(
                    index > 0 || pin == self.replica.tls().pin(),
                    "that is left to {address}, whose `retry_join` must list all voters and itself"
                ),
                Some(_) => bail!("{address} already belongs to one"),
                None => bail!("{address} does not respond, and may belong to one"),
            }
        }
        Ok(())
    }

    async fn run_first_start(&self) -> anyhow::Result<()> {
        let directory = &self.base.config.storage.path;
        write_first_start_marker(directory)?;
        let without_shares = InitRequest { shares: 0, threshold: 0 };
        self.initialize_with(without_shares, &self.base.config.initialize).await?;
        remove_first_start_marker(directory)?;
        self.base.set_initializing(false);
        tracing::info!("the cluster is initialized, and its root token is revoked");
        Ok(())
    }

    /// Creates the cluster, runs `requests` with its root token, and revokes that token. Returns
    /// the shares and the last response.
    pub(crate) async fn initialize_with(
        &self,
        shares: InitRequest,
        requests: &[InitialRequest],
    ) -> anyhow::Result<(Vec<Share>, Value)> {
        let InitResponse { keys, root_token } =
            self.initialize(shares).await.map_err(with_detail)?;
        // The access history covers only the time since its first batch.
        self.base.core()?.kernel().operator.flush_history().await;
        let (mut history, mut last) = (History::default(), Value::Null);
        for request in requests {
            let outcome = self.run_initial_request(request, &root_token, &mut history).await;
            match outcome.with_context(|| format!("request `{}`", request.name)) {
                Ok(response) => {
                    tracing::info!(request = request.name, "ran an `initialize` request");
                    last = response;
                }
                Err(error) if request.allow_failure => tracing::warn!("{error:#}"),
                Err(error) => return Err(error),
            }
        }
        let revoke = json!({"path": "auth/token/revoke-self"});
        let revoked = self.send_locally(Operation::Write, &revoke, &root_token).await;
        revoked.context("revoking the root token")?;
        Ok((keys, last))
    }

    async fn run_initial_request(
        &self,
        request: &InitialRequest,
        root_token: &str,
        history: &mut History,
    ) -> anyhow::Result<Value> {
        let mut fields = request.fields.clone();
        tokio::task::block_in_place(|| history.evaluate(&mut fields, &request.base))?;
        let response = self.send_locally(request.operation, &fields, root_token).await?;
        history.add(&request.name, fields, response.clone());
        Ok(response)
    }

    /// Builds a request from `path`, `data` and `token` in `fields`, and runs it on this node like
    /// a client's, including the audit. The token defaults to `root_token`.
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
                let pairs = data
                    .iter()
                    .map(|(name, value)| (name.clone(), sources::to_plain_string(value)));
                (Bytes::new(), pairs.collect())
            }
            data @ Value::Object(_) => (data.to_string().into(), BTreeMap::new()),
            _ => bail!("`data` must be an object"),
        };
        let request = Request {
            id: self.base.make_request_id(),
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
        let request = ClientRequest::new(request, Client::default());
        let served = self.forwarder.dispatch(request, Hangup::default()).await;
        let response = served.map_err(|reply| with_detail(reply.error))?.response;
        for warning in &response.warnings {
            tracing::warn!("an `initialize` request returned a warning: {warning}");
        }
        let parse = |json: Option<Bytes>| serde_json::from_slice::<Value>(&json?).ok();
        Ok(json!({"data": parse(response.data), "auth": parse(response.auth)}))
    }
}

const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Longer, because each round can list buckets.
const BLOCKED_INTERVAL: Duration = Duration::from_secs(5);
const REQUEST_TIME_MAX: Duration = Duration::from_secs(300);
