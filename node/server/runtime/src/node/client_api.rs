//! Implements the gateway's [`Service`] trait for [`Node`]: the entry point of client requests.

use std::net::IpAddr;

use bytes::Bytes;
use conclave_barrier::ledger::Ledger as _;
use conclave_core::internal::end_ceremony_step;
use conclave_core::internal::{is_rekey_update, parse_fetch};
use conclave_core::{
    Access, ClientRequest, Error, ErrorCode, HeaderSelection, Pause, RateLimitStatus, Request,
    Response, Served, Token, WatchStream, packed,
};
use conclave_gateway::{
    Consistency, EpochVerdict, Hangup, InitRequest, InitResponse, JoinRequest, NodeStatus,
    Readiness, Service, SnapshotBytes, TlsStatus,
};
use conclave_topology::Cause;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use serde_json::json;
use zeroize::Zeroizing;

use super::Node;
use crate::audit::fields;
use crate::errors::{sealed, tiebreaker};
use crate::init::SETUP_ADVICE;
use crate::phase::Phase;
use crate::promotion::Promoter;
use crate::tickets::Tickets;

impl Service for Node {
    fn respond(
        &self,
        request: ClientRequest,
        hangup: Hangup,
        consistency: Consistency,
    ) -> BoxFuture<'_, Served> {
        if let Err(error) = self.check_may_serve(&request) {
            return Box::pin(async { Err(error.into()) });
        }
        if Promoter::serves(&request) {
            return Box::pin(async move {
                Ok(self.promoter.serve_client(request.request).await?.into())
            });
        }
        if Tickets::serves(&request) {
            return Box::pin(async move { Ok(self.tickets.redeem(request.request).await?.into()) });
        }
        if self.is_sealed_rekey_update(&request) {
            return Box::pin(async move { Ok(self.fetch_rekey(request.request).await?.into()) });
        }
        if self.forwarder.is_for_problems(&request) {
            return Box::pin(self.forwarder.dispatch_problems(request, hangup));
        }
        match &self.local_reads {
            Some(local) => {
                Box::pin(self.forwarder.dispatch_with(local, request, hangup, consistency))
            }
            None => self.forwarder.dispatch(request, hangup),
        }
    }

    fn call(&self, request: Request) -> BoxFuture<'_, Result<Response, Error>> {
        self.call_detached(request, Hangup::default())
    }

    fn call_detached(
        &self,
        request: Request,
        hangup: Hangup,
    ) -> BoxFuture<'_, Result<Response, Error>> {
        self.call_with_consistency(request, hangup, Consistency::default())
    }

    fn epoch(&self) -> Option<http::HeaderValue> {
        self.promoter.epoch.header()
    }

    fn check_epoch(&self, seen: &http::HeaderValue) -> EpochVerdict {
        self.promoter.epoch.check(
            seen,
            || self.base.phase(),
            |name| self.autopilot.is_working(name),
        )
    }

    fn has_rival(&self) -> bool {
        self.promoter.epoch.has_rival()
    }

    fn reads_locally(&self) -> bool {
        self.local_reads.is_some()
    }

    fn call_with_consistency(
        &self,
        request: Request,
        hangup: Hangup,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<Response, Error>> {
        let served = self.respond(packed::unpack_request(request), hangup, consistency);
        Box::pin(async { packed::pack(served.await) })
    }

    fn tls_status(&self) -> TlsStatus {
        self.certificates.status()
    }

    fn leader_for(&self, request: &Request) -> Option<String> {
        let Phase::Unsealed(running, core) = self.base.phase() else { return None };
        let leader = running.remote_leader().filter(|_| core.access(request) == Access::Write);
        leader.map(|leader| leader.member.api_addr)
    }

    /// Checks the rate limit quotas. A sealed node cannot read them, and serves no path that they
    /// apply to.
    fn within_quota(
        &self,
        path: &str,
        client: Option<IpAddr>,
        token: &dyn Fn() -> Option<Token>,
        may_be_exempt: &dyn Fn() -> bool,
    ) -> Option<RateLimitStatus> {
        let Phase::Unsealed(_, core) = self.base.phase() else { return None };
        core.within_quota(path, client, token, may_be_exempt)
    }

    fn is_plugin_path<'a>(&'a self, namespace: &'a str, path: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let Phase::Unsealed(_, core) = self.base.phase() else { return false };
            core.is_plugin_path(namespace, path).await
        })
    }

    fn namespace_bytes(&self, named: &str, path: &str) -> usize {
        self.base.inspect_phase(|phase| match phase {
            Phase::Unsealed(_, core) => core.namespace_bytes(named, path),
            _ => 0,
        })
    }

    fn status(&self) -> NodeStatus {
        self.status.report()
    }

    fn unready_reason(&self, _: &NodeStatus) -> Option<&'static str> {
        // The status itself shows that the node is sealed.
        let mut problems = self.health.report().problems.into_iter().filter(|it| it.unready);
        let problem = problems.find(|it| !it.is(Cause::SEALED) && !it.is(Cause::TIEBREAKER))?;
        Cause::ALL.iter().find(|cause| problem.is(**cause)).map(|cause| cause.message)
    }

    fn readiness(&self) -> (NodeStatus, Readiness) {
        self.status.report_readiness()
    }

    fn emulates_vault(&self) -> bool {
        self.base.config.emulate_vault
    }

    fn storage_type(&self) -> &'static str {
        if self.base.config.emulate_vault { self.base.config.storage.kind.name() } else { "raft" }
    }

    fn is_tiebreaker(&self) -> bool {
        self.base.is_tiebreaker()
    }

    fn last_view(&self) -> Option<serde_json::Value> {
        self.health.last_view().map(|members| serde_json::json!(members))
    }

    fn init(&self, request: InitRequest) -> BoxFuture<'_, Result<InitResponse, Error>> {
        Box::pin(self.serve_init(request, false))
    }

    fn init_replacement(&self, request: InitRequest) -> BoxFuture<'_, Result<InitResponse, Error>> {
        Box::pin(self.serve_init(request, true))
    }

    fn check_init_token(&self, token: Option<&Token>) -> Result<(), Error> {
        self.initializer.check_token(token)
    }

    fn unseal(
        &self,
        share: Zeroizing<Vec<u8>>,
        reset: bool,
    ) -> BoxFuture<'_, Result<NodeStatus, Error>> {
        Box::pin(self.submit_share(share, reset, false))
    }

    fn migrate_seal(&self, share: Zeroizing<Vec<u8>>) -> BoxFuture<'_, Result<NodeStatus, Error>> {
        Box::pin(self.submit_share(share, false, true))
    }

    fn join(&self, request: JoinRequest) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.joiner.join_on_request(request))
    }

    fn save_snapshot(&self, request: Request) -> BoxFuture<'_, Result<SnapshotBytes, Error>> {
        Box::pin(self.backups.save(request))
    }

    fn restore_snapshot(
        &self,
        request: Request,
        force: bool,
        backup: SnapshotBytes,
    ) -> BoxFuture<'_, Result<Response, Error>> {
        Box::pin(self.backups.restore(request, force, backup))
    }

    fn preview_restore(
        &self,
        request: Request,
        force: bool,
        backup: SnapshotBytes,
    ) -> BoxFuture<'_, Result<Response, Error>> {
        Box::pin(self.backups.preview(request, force, backup))
    }

    fn cluster_feature_level(&self) -> Option<u32> {
        Some(self.membership.feature_level()).filter(|level| *level > 0)
    }

    fn pause(&self) -> Pause {
        self.base.pause().unwrap_or_default()
    }

    fn clock(&self) -> conclave_routes::status::Clock {
        self.base.clock_status()
    }

    fn problem_counts(&self) -> Option<conclave_routes::problems::Counts> {
        self.problems.counts()
    }

    fn monitor(&self, request: Request) -> BoxFuture<'_, Result<BoxStream<'static, Bytes>, Error>> {
        Box::pin(self.monitor_log(request))
    }

    fn watch(&self, request: Request) -> BoxFuture<'_, Result<WatchStream, Error>> {
        Box::pin(async move { self.base.phase().serving()?.1.watch(request).await })
    }

    fn metrics(&self) -> String {
        self.scrape_metrics()
    }

    fn metrics_interval(&self) -> Option<crate::metrics::internal::Interval> {
        self.last_interval()
    }

    fn header_selection(&self) -> HeaderSelection {
        match self.base.phase() {
            Phase::Unsealed(_, core) => core.header_selection(),
            _ => HeaderSelection::default(),
        }
    }

    fn audited_headers(&self) -> Vec<String> {
        conclave_mount::packed::header_names(self.header_selection())
    }

    fn page(&self, path: &str, headers: &http::HeaderMap) -> Option<http::Response<&'static str>> {
        if self.base.config.ui {
            return self.console?(path, headers);
        }
        if path != "/ui" && !path.starts_with("/ui/") {
            return None;
        }
        let text = if self.initializer.awaits_operator() { SETUP_ADVICE } else { NO_CONSOLE };
        let response = http::Response::builder().status(http::StatusCode::NOT_FOUND);
        response.header(http::header::CONTENT_TYPE, "text/plain; charset=utf-8").body(text).ok()
    }

    fn page_headers(&self) -> Vec<(String, String)> {
        let Phase::Unsealed(_, core) = self.base.phase() else { return Vec::new() };
        core.ui_headers()
    }

    fn allows_origin(&self, origin: &str) -> Option<bool> {
        let Phase::Unsealed(_, core) = self.base.phase() else { return None };
        let rules = core.cors();
        rules.are_enabled().then(|| rules.allows(origin))
    }

    fn allowed_headers(&self) -> Vec<String> {
        match self.base.phase() {
            Phase::Unsealed(_, core) => core.cors().allowed_headers().to_vec(),
            _ => Vec::new(),
        }
    }

    fn make_request_id(&self) -> String {
        self.base.make_request_id()
    }
}

impl Node {
    /// Lets the status of a node that keeps waiting for its peers describe the seal, even if a power
    /// cut has discarded its state.
    pub(super) async fn load_stored_seal(self: std::sync::Arc<Self>) {
        self.base.wait_for_handshake().await;
        let Phase::Starting(store) = self.base.phase() else { return };
        if let Ok(record) = crate::promotion::stored_seal_record(&store).await {
            self.status.stored_seal.get_or_init(|| record);
        }
    }

    async fn serve_init(
        &self,
        request: InitRequest,
        replaces: bool,
    ) -> Result<InitResponse, Error> {
        if !self.status.report().initialized {
            Box::pin(self.initializer.check_may_create(replaces)).await?;
        }
        self.initializer.serve(request).await
    }

    /// Refuses a request for a reason that the phase alone would misreport.
    fn check_may_serve(&self, request: &Request) -> Result<(), Error> {
        self.base.check_not_initializing()?;
        if self.base.inspect_phase(Phase::is_unsealed) {
            return Ok(());
        }
        match self.base.phase() {
            // It has found its cluster and waits for key shares, so it must not be initialized.
            Phase::Uninitialized if self.joiner.pending_record().is_some() => Err(sealed()),
            // The code makes clients try another node.
            Phase::Sealed(_) if self.base.is_tiebreaker() && !Promoter::serves(request) => {
                Err(Error::new(ErrorCode::Sealed, tiebreaker().message))
            }
            _ => Ok(()),
        }
    }

    fn is_sealed_rekey_update(&self, request: &Request) -> bool {
        is_rekey_update(&request.path)
            && request.operation == conclave_core::Operation::Write
            && matches!(request.namespace.trim_matches('/'), "" | "root")
            && request.wrap.is_none()
            && !request.query.contains_key("help")
            && matches!(self.base.phase(), Phase::Sealed(_))
    }

    /// Accepts an old share for a rekey's kept response. A sealed node serves this itself, because
    /// the response may have the only shares that can unseal it.
    async fn fetch_rekey(&self, request: Request) -> Result<Response, Error> {
        self.unsealer.wait_for_seal_record().await;
        let Phase::Sealed(running) = self.base.phase() else { return Err(sealed()) };
        let found = parse_fetch(&*running.ledger.view(), &request)?;
        let (kept, share, nonce) = found.ok_or_else(sealed)?;
        let audit = self.auditor.begin("sys/rekey/update", json!({})).await?;
        let response = kept.fetch_with(self, &mut self.unsealer.old_shares(), &nonce, share);
        // The shares are discarded at the threshold.
        let progress = self.unsealer.old_shares().len();
        let outcome = response.as_ref().map(|_| fields(json!({"complete": progress == 0})));
        end_ceremony_step(audit, progress == 0, outcome).await;
        response
    }

    /// Serves and audits `sys/unseal`. An uninitialized node uses the share to join a cluster, and
    /// any other node to unseal.
    async fn submit_share(
        &self,
        share: Zeroizing<Vec<u8>>,
        reset: bool,
        migrate: bool,
    ) -> Result<NodeStatus, Error> {
        let logged = if migrate { json!({"migrate": true}) } else { json!({"reset": reset}) };
        let audit = self.auditor.begin("sys/unseal", logged).await?;
        let was_sealed = !matches!(self.base.phase(), Phase::Unsealed(..));
        let submitted = async {
            self.base.check_may_hold_keys()?;
            self.unsealer.wait_for_seal_record().await;
            let transition = self.base.lock_transition().await;
            if matches!(self.base.phase(), Phase::Uninitialized) {
                self.joiner.submit_share(&transition, share, reset).await?;
            } else if let (Phase::Starting(store), Some(local), false) =
                (self.base.phase(), &self.local_reads, migrate)
            {
                self.unsealer.submit_share_cut_off(&transition, store, local, share, reset).await?;
            } else {
                self.unsealer.submit_share(&transition, share, reset, migrate).await?;
            }
            Ok(self.status.report())
        };
        let status = submitted.await;
        // The nonce is not audited.
        let outcome =
            status.as_ref().map(|NodeStatus { sealed, progress, threshold, shares, .. }| {
                fields(json!({"sealed": sealed, "progress": progress, "t": threshold, "n": shares}))
            });
        let has_unsealed = was_sealed && status.as_ref().is_ok_and(|status| !status.sealed);
        end_ceremony_step(audit, has_unsealed, outcome).await;
        status
    }
}

const NO_CONSOLE: &str =
    "The web console is off. Set `ui = true` in the node's configuration, and restart it.";
