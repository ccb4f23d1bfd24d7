//! The assembled core and its interface to the node.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use conclave_access::{HygieneGauges, Usage};
use conclave_barrier::{Barrier, NewBarrier};
use conclave_history::History;
use conclave_history::internal::{SyncHolds, set_sync_holds};
use conclave_kernel::audit_devices::AuditHead;
use conclave_kernel::internal::{Review, set_managed_keys, tend_clock};
use conclave_kernel::join_tokens::{self, JoinToken};
use conclave_kernel::kernel::CoreParts;
use conclave_kernel::leases::{self, RevocationRetries};
use conclave_kernel::pipeline::{self, Admitted, Extensions, Pipeline};
use conclave_kernel::quotas::RateLimitStatus;
use conclave_kernel::request::{ClientRequest, LocalRead, Served};
use conclave_kernel::transaction::{self, update};
use conclave_kernel::watch::{self, Hub, WatchStream};
use conclave_kernel::{
    Error, Kernel, Operation, Request, Response, Settings, Token, cluster_secrets, errors, mounts,
    placement, routing, tokens, txn,
};
use conclave_mount::{Access, HeaderSelection, UndoneChanges};
use conclave_oidc::provider;
use conclave_ports::Ports;
use conclave_sync::internal::{is_held, newer_copies};
use conclave_sys_api::internal::managed_keys;
use conclave_sys_api::{AutopilotConfig, CorsCache, CorsRules};
use zeroize::Zeroizing;

use crate::maintenance::{Maintenance, from_reserve};

/// Serves requests. It exists only while its node is unsealed; sealing drops it.
pub struct Core {
    pub(crate) pipeline: Pipeline,
    maintenance: Maintenance,
    pub(crate) recheck: conclave_lost_writes::Recheck,
    revocations: Arc<RevocationRetries>,
    watchers: Arc<Hub>,
    cors: CorsCache,
    history: Arc<History>,
    pub(crate) sync: conclave_sync::Reconciler,
}

/// The optional parts of a [`Core`].
#[derive(Default)]
#[non_exhaustive]
pub struct CoreOptions {
    /// The settings from the node's configuration.
    pub settings: Settings,
}

impl From<Settings> for CoreOptions {
    fn from(settings: Settings) -> Self {
        Self { settings }
    }
}

/// The system API, and the hooks through which the kernel reaches MFA and OIDC.
pub(crate) fn extensions() -> Extensions {
    let tables = [
        conclave_sys_api::routes(),
        conclave_catalog::routes(),
        conclave_access::routes(),
        txn::routes(),
        watch::routes(),
        conclave_history::routes(),
        conclave_token_api::routes(),
        conclave_identity_api::routes(),
        conclave_mfa::routes(),
        conclave_team::routes(),
        conclave_sync::routes(),
        conclave_lost_writes::routes(),
        conclave_problems::internal::routes(),
        conclave_oidc::routes(),
        provider::routes(),
    ];
    Extensions {
        endpoints: tables.into_iter().flatten().collect(),
        second_factor: |login, entity, new, tx| {
            Box::pin(conclave_mfa::enforce(login, entity, new, tx))
        },
        workload_token: |kernel, namespace, mount, audience, ttl| {
            Box::pin(conclave_oidc::workload_token(kernel, namespace, mount, audience, ttl))
        },
    }
}

/// The checks that run after each change.
const REVIEWS: &[Review] = &[
    |change| Box::pin(conclave_sync::internal::keep_marks(change)),
    |change| Box::pin(std::future::ready(conclave_sync::internal::keep_blocks(change))),
    |change| Box::pin(conclave_sync::internal::forecast_deletions(change)),
    |change| Box::pin(conclave_access::internal::review_outliving(change)),
    |change| Box::pin(conclave_sync::internal::review(change)),
    |change| Box::pin(conclave_sync::internal::await_outcome(change)),
    |change| Box::pin(std::future::ready(conclave_team::internal::review_temporary_roles(change))),
    |change| Box::pin(conclave_team::internal::review_lost_roles(change)),
    |change| Box::pin(conclave_team::internal::review_environment(change)),
    |change| Box::pin(conclave_team::internal::review_identity(change)),
    |change| Box::pin(conclave_history::internal::made::review_safeguards(change)),
    // Last, so that it sees what the others write.
    |change| Box::pin(conclave_team::internal::review_lockout(change)),
];

impl Core {
    /// Opens an initialized cluster.
    ///
    /// # Errors
    /// `NotInitialized` if there is no mount table, `Internal` if it is corrupt.
    pub fn new(parts: CoreParts, options: CoreOptions) -> Result<Self, Error> {
        let pipeline = Pipeline::open(parts, options.settings, extensions())?;
        conclave_lost_writes::internal::keep_whole_journal(&pipeline.kernel)?;
        set_managed_keys(&pipeline.kernel, &managed_keys::Registry);
        let history = History::new(&pipeline.kernel);
        set_sync_holds(&history, SyncHolds { is_held, newer_copies });
        Ok(Self {
            history,
            pipeline: pipeline.with_reviews(REVIEWS),
            maintenance: Maintenance::default(),
            recheck: conclave_lost_writes::Recheck::default(),
            revocations: Arc::default(),
            watchers: Arc::default(),
            cors: CorsCache::default(),
            sync: conclave_sync::Reconciler::default(),
        })
    }

    /// Creates a cluster's keys, mount table, root token and `secrets` in one log entry. Returns the
    /// barrier and the root token, which is not stored.
    ///
    /// # Errors
    /// `InvalidRequest` if the cluster is already initialized.
    pub async fn initialise(
        mut new: NewBarrier,
        ports: &Ports,
        secrets: Vec<(String, Zeroizing<Vec<u8>>)>,
    ) -> Result<(Arc<Barrier>, Zeroizing<String>), Error> {
        let point = new.barrier().ledger().read_barrier().await.map_err(errors::from_ledger)?;
        let mut tx = new.transaction();
        let now_ms = transaction::now_ms(&point, &tx);
        new.begins_at(now_ms);
        mounts::create_table(&mut tx)?;
        conclave_sys_api::record_first_version(&mut tx, now_ms)?;
        let root_token = tokens::create_root(new.barrier(), ports, &mut tx, now_ms)?;
        for (name, bytes) in &secrets {
            cluster_secrets::put(&mut tx, name, bytes)?;
        }
        let barrier = new.commit(tx).await.map_err(errors::from_barrier)?;
        Ok((barrier, root_token))
    }

    /// Counts the credentials that a forced promotion would end. It blocks, and needs no quorum.
    pub fn ended_by_new_epoch(&self) -> conclave_access::EndedCredentials {
        conclave_access::EndedCredentials::count(&self.pipeline.kernel)
    }

    /// Serves a client's request. [`Self::access`] determines the node on which it must run. `local`
    /// may be set only if [`Self::may_read_stale`] or [`Self::may_log_in_locally`] allows it.
    ///
    /// # Errors
    /// A write may have been executed only after `OutcomeUnknown` or `Internal`. For `local`, see
    /// [`Pipeline::serve`].
    pub async fn serve(&self, request: &ClientRequest, local: Option<LocalRead>) -> Served {
        self.pipeline.serve(request, local).await
    }

    /// Runs a write without committing it; see [`Pipeline::try_write`].
    ///
    /// # Errors
    /// The write is refused.
    pub async fn try_write(
        &self,
        request: &Request,
    ) -> Result<conclave_barrier::Transaction, conclave_kernel::Error> {
        Box::pin(self.pipeline.try_write(request)).await
    }

    /// Serves a request that has no transport, such as an import's.
    ///
    /// # Errors
    /// As [`Self::serve`].
    pub async fn execute(&self, request: &Request) -> Result<Response, Error> {
        self.pipeline.execute(request).await
    }

    /// Audits a request that the node refuses to run, and returns the error for the client.
    pub async fn refuse(&self, request: &Request, error: Error) -> Error {
        self.pipeline.refuse(request, error).await
    }

    /// Whether a request is a read that a node may serve from stale state.
    pub fn may_read_stale(&self, request: &Request) -> bool {
        placement::may_read_stale(self.kernel(), request)
    }

    /// Whether a request is a login that may succeed without a write.
    pub fn may_log_in_locally(&self, request: &Request) -> bool {
        placement::may_log_in_locally(self.kernel(), request)
    }

    /// Authorizes and audits a request to a streaming route, which the node then serves.
    ///
    /// # Errors
    /// `UnsupportedOperation` for any other route.
    pub async fn admit(&self, request: &Request) -> Result<Admitted, Error> {
        pipeline::admit(self.kernel(), request).await
    }

    /// Checks that a request that [`Self::admit`] accepted is still authorized.
    ///
    /// # Errors
    /// Its token or policy no longer allows it, or no quorum can confirm that they do.
    pub async fn reauthorize(&self, request: &Request) -> Result<(), Error> {
        pipeline::reauthorize(self.kernel(), request).await
    }

    /// Starts the stream for `sys/events/subscribe/TYPE`. The stream does not keep the core alive.
    ///
    /// # Errors
    /// `Busy` if this node has too many watchers.
    pub async fn watch(&self, request: Request) -> Result<WatchStream, Error> {
        let quotas = &self.pipeline.quotas;
        watch::start(self.kernel(), &self.watchers, quotas, request).await
    }

    /// Whether a request must run on the leader. Any node can refuse an invalid path.
    pub fn access(&self, request: &Request) -> Access {
        placement::access(self.kernel(), request)
    }

    /// Whether a request is a read with the same result on every node, so that it can be forwarded.
    pub fn reads_anywhere(&self, request: &Request) -> bool {
        placement::reads_anywhere(self.kernel(), request)
    }

    /// Whether only the node that received a request can serve it.
    pub fn is_for_this_node(&self, request: &Request) -> bool {
        placement::is_for_this_node(self.kernel(), request)
    }

    /// The pattern of a request's route, as a label for metrics.
    pub fn route_template(&self, operation: Operation, path: &str) -> Cow<'static, str> {
        placement::route_template(self.kernel(), operation, path)
    }

    /// Whether an external plugin serves a path of a namespace.
    pub async fn is_plugin_path(&self, namespace: &str, path: &str) -> bool {
        routing::is_plugin_path(self.kernel(), namespace, path).await
    }

    /// The length of the namespace prefix of `path`. `header` is the namespace header.
    pub fn namespace_bytes(&self, header: &str, path: &str) -> usize {
        routing::namespace_bytes(self.kernel(), header, path)
    }

    /// Counts a request against its rate quota, if it has one. `path` starts at the root namespace,
    /// and ends in a slash only for a LIST. An exempt path is counted unless `may_be_exempt` agrees.
    pub fn within_quota(
        &self,
        path: &str,
        client: Option<IpAddr>,
        token: &dyn Fn() -> Option<Token>,
        may_be_exempt: &dyn Fn() -> bool,
    ) -> Option<RateLimitStatus> {
        self.pipeline.quotas.charge(self.kernel(), path, client, token, may_be_exempt)
    }

    /// The names and values of the web console's configured response headers.
    pub fn ui_headers(&self) -> Vec<(String, String)> {
        conclave_sys_api::ui_headers(self.kernel())
    }

    /// The CORS rules in this node's newest state. Unreadable rules allow nothing.
    pub fn cors(&self) -> Arc<CorsRules> {
        self.cors.rules(self.kernel())
    }

    /// Runs one round of the leader's periodic work: key rotation and storage cleanup.
    ///
    /// # Errors
    /// The first failure of a step, after the other steps have run.
    pub async fn maintain(&self) -> Result<(), Error> {
        errors::contain_panic(self.maintenance.run(&self.pipeline)).await
    }

    /// Runs one round of the leader's lease expiry and revocation. Returns whether more work is due.
    pub async fn tend_leases(self: &Arc<Self>) -> Result<bool, Error> {
        let kernel = self.kernel();
        let clock = errors::contain_panic(from_reserve(tend_clock(kernel))).await;
        let expire = from_reserve(leases::expire(kernel, &self.revocations));
        clock.and(errors::contain_panic(expire).await)
    }

    /// Runs one round of the leader's secrets sync. Returns the time until the next.
    pub async fn tend_sync(&self) -> Result<Duration, Error> {
        errors::contain_panic(self.sync.tend(self.kernel())).await
    }

    /// Ends the work of [`Self::tend_sync`], because this node no longer leads. It also drops what
    /// the node has found as the leader, which would be stale in a later term.
    pub fn stop_sync(&self) {
        self.sync.stop();
        conclave_problems::internal::forget_scans(self.kernel());
    }

    /// Counts the hygiene findings of all namespaces, and publishes them as metrics. The list of
    /// problems gets the results of this scan, and of its other checks.
    pub async fn refresh_hygiene(&self, gauges: &mut HygieneGauges) -> Result<(), Error> {
        let scans = conclave_problems::internal::refresh_scans(self.kernel(), gauges);
        errors::contain_panic(Box::pin(scans)).await
    }

    /// Counts the tokens, leases, entities and secrets of all namespaces.
    pub async fn count_usage(&self, series_max: usize) -> Result<Usage, Error> {
        errors::contain_panic(Box::pin(Usage::count(self.kernel(), series_max))).await
    }

    /// Drops the keys of namespaces that were sealed or deleted through other nodes.
    pub fn forget_sealed_namespaces(&self) -> Result<(), Error> {
        self.kernel().namespaces.forget_sealed(self.barrier())
    }

    /// Drops cached engine values that are idle or unreachable. Every node calls it periodically.
    pub fn trim_engine_cache(&self) {
        self.kernel().trim_engine_cache();
    }

    /// The request headers that are audited, or may go to a plugin. The gateway collects no others.
    pub fn header_selection(&self) -> HeaderSelection {
        let mut selection = HeaderSelection::default();
        if let Some(enabled) = self.kernel().audit_devices.applied() {
            selection.names.extend(enabled.headers.iter().map(|(name, _)| name.to_owned()));
        }
        // This node's mount tables may be stale, so the leader selects a plugin's headers.
        selection.includes_passthrough = self.kernel().external_mounts.get().is_some();
        selection
    }

    /// For how long no audit device has accepted records. `None` while one does.
    pub fn audit_blocked_for(&self) -> Option<Duration> {
        self.kernel().audit_devices.newest().and_then(|enabled| enabled.audit.blocked_for())
    }

    /// The durable heads of this node's audit logs.
    pub fn audit_heads(&self) -> Vec<AuditHead> {
        self.kernel().audit_devices.heads()
    }

    /// Commits the heads of a node's audit logs. Runs on the leader.
    ///
    /// # Errors
    /// `InvalidRequest` if a log is behind its anchor. The other heads are still committed.
    pub async fn anchor_audit(&self, node: &str, heads: &[AuditHead]) -> Result<(), Error> {
        self.kernel().audit_devices.anchor(node, heads).await
    }

    /// This node's part of the access history. It records nothing until it is started.
    pub fn history(&self) -> &Arc<History> {
        &self.history
    }

    /// Creates a join token. `ttl` is at most ten minutes.
    pub async fn create_join_token(&self, ttl: Duration) -> Result<JoinToken, Error> {
        join_tokens::create(self.kernel(), ttl).await
    }

    /// The secret of a join token.
    ///
    /// # Errors
    /// `PermissionDenied` if it is unknown, used or expired.
    pub async fn join_token_secret(&self, id: &[u8]) -> Result<Zeroizing<Vec<u8>>, Error> {
        join_tokens::load_secret(self.kernel(), id).await
    }

    /// Whether a join token is for a tiebreaker; `None` if it specifies no role.
    pub async fn join_token_is_for_tiebreaker(&self, id: &[u8]) -> Result<Option<bool>, Error> {
        join_tokens::is_for_tiebreaker(self.kernel(), id).await
    }

    /// Consumes a join token. One of concurrent calls succeeds; the others get `PermissionDenied`.
    pub async fn consume_join_token(&self, id: &[u8]) -> Result<(), Error> {
        join_tokens::consume(self.kernel(), id).await
    }

    /// Stores or replaces a secret of the cluster itself.
    pub async fn put_cluster_secret(
        &self,
        name: &str,
        bytes: &Zeroizing<Vec<u8>>,
    ) -> Result<(), Error> {
        update(self.barrier(), |tx, _| cluster_secrets::put(tx, name, bytes)).await
    }

    /// Replaces a secret of the cluster itself atomically. `change` receives the current value, which
    /// is empty if there is none, and runs again after a conflict.
    pub async fn update_cluster_secret(
        &self,
        name: &str,
        change: impl Fn(&[u8]) -> Result<Vec<u8>, Error> + Send + Sync,
    ) -> Result<(), Error> {
        update(self.barrier(), |tx, _| {
            let old = cluster_secrets::get(tx, name)?.unwrap_or_default();
            cluster_secrets::put(tx, name, &Zeroizing::new(change(&old)?))
        })
        .await
    }

    /// A secret of the cluster itself, in this node's newest state.
    pub fn cluster_secret(&self, name: &str) -> Result<Option<Zeroizing<Vec<u8>>>, Error> {
        cluster_secrets::get(&mut self.kernel().transaction(), name)
    }

    /// The autopilot configuration in this node's newest state.
    pub fn autopilot_config(&self) -> Result<AutopilotConfig, Error> {
        conclave_sys_api::autopilot_config(&mut self.kernel().transaction())
    }

    /// What restoring a backup with this cluster time would undo, and warnings about data that
    /// cannot be read. Blocks while it reads every lease.
    pub fn undone_since(&self, backup_ms: u64) -> (UndoneChanges, Vec<String>) {
        conclave_kernel::restore_effects::undone(self.kernel(), backup_ms)
    }

    /// Whether the cluster has no namespace, and no data in a secrets engine.
    pub fn is_empty(&self) -> Result<bool, Error> {
        conclave_kernel::restore_effects::is_empty(self.kernel())
    }

    /// The highest level that all members have reported. A member that is down does not lower it.
    pub fn feature_level(&self) -> u32 {
        self.kernel().operator.feature_level()
    }

    /// Checks that `feature`, which was introduced at `level`, may be used.
    ///
    /// # Errors
    /// `InvalidRequest` while a member runs an older version.
    pub fn require_feature_level(&self, level: u32, feature: &str) -> Result<(), Error> {
        self.kernel().require_feature_level(level, feature)
    }

    /// The open barrier, for the node's own use of keys.
    pub fn barrier(&self) -> &Arc<Barrier> {
        &self.kernel().barrier
    }

    /// The kernel, for an import that writes records without requests.
    pub fn kernel(&self) -> &Arc<Kernel> {
        &self.pipeline.kernel
    }
}
