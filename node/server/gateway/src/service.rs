//! The interface that the gateway requires of a node.

use std::collections::BTreeSet;
use std::net::IpAddr;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use zeroize::Zeroizing;

use crate::core::{
    ClientRequest, Error, ErrorCode, HeaderSelection, Pause, RateLimitStatus, Request, Response,
    Served, Token, WatchStream, packed,
};
use crate::{Consistency, Hangup};

/// A node's view of itself and its cluster, reported by `seal-status`, `health` and `leader`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeStatus {
    /// Whether the node belongs to an initialized cluster.
    pub initialized: bool,
    /// Whether the node is sealed.
    pub sealed: bool,
    /// The number of shares needed to unseal.
    pub threshold: u8,
    /// The total number of shares.
    pub shares: u8,
    /// The number of shares submitted in the current unseal attempt.
    pub progress: u8,
    /// The nonce of the current unseal attempt.
    pub nonce: String,
    /// `shamir`, the type of the automatic seal, or `multiseal`.
    pub seal_type: String,
    /// Whether the configured seal differs from the cluster's.
    pub seal_migration: bool,
    /// The configured cluster name.
    pub cluster_name: String,
    /// The cluster ID; empty before initialization.
    pub cluster_id: String,
    /// The node's Raft ID; 0 before initialization.
    pub node_id: u64,
    /// The configured node name.
    pub node_name: String,
    /// The leader's Raft ID; 0 if unknown.
    pub leader_id: u64,
    /// The leader's API address; empty if unknown.
    pub leader_api_addr: String,
    /// The leader's cluster address; empty if unknown.
    pub leader_cluster_addr: String,
    /// When this node became the leader, in RFC 3339; empty if it is not the leader.
    pub leads_since: String,
    /// The current Raft term.
    pub term: u64,
    /// The index of the last committed log entry.
    pub committed_index: u64,
    /// The index of the last applied log entry.
    pub applied_index: u64,
    /// The API addresses of all members.
    pub member_api_addrs: Vec<String>,
    /// Whether the node has quarantined itself because its state differs from its peers'.
    pub quarantined: bool,
    /// Whether the node has learned that it was removed from the cluster.
    pub removed: bool,
    /// What keeps the node from serving some or all requests, and the remedy.
    pub reason: String,
    /// Whether the node has recently heard from a quorum (as leader) or from a leader (as
    /// follower).
    pub has_quorum: bool,
    /// Whether responses leave the version empty. The gateway sets it for `redact_version`.
    pub hides_version: bool,
}

impl NodeStatus {
    /// The version of the API, unless it is hidden.
    pub(crate) fn api_version(&self, is_enterprise: bool) -> String {
        match crate::API_VERSION.split_once('+') {
            _ if self.hides_version => String::new(),
            // Clients look for exactly this suffix.
            Some((number, _)) if is_enterprise => format!("{number}+ent"),
            _ => crate::API_VERSION.to_owned(),
        }
    }

    /// The version of Conclave, unless it is hidden.
    pub(crate) fn own_version(&self) -> &'static str {
        if self.hides_version { "" } else { env!("CARGO_PKG_VERSION") }
    }
}

/// Which requests a node serves, as `sys/health` reports it.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct Readiness {
    /// Whether clients should use the node.
    pub ready: bool,
    /// Whether writes are refused. A ready node still serves reads.
    pub writes_refused: bool,
    /// The names of the node's problems.
    pub causes: Vec<String>,
    /// An upper bound of the age of the node's state, if it knows one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state_age_ms: Option<u64>,
    /// Whether the node would be ready if its audit devices worked.
    #[doc(hidden)]
    #[serde(skip)]
    pub lacks_only_audit: bool,
}

impl Readiness {
    /// Describes a node.
    pub fn new(ready: bool, writes_refused: bool, causes: Vec<String>) -> Self {
        Self { ready, writes_refused, causes, state_age_ms: None, lacks_only_audit: false }
    }
}

/// The body of `sys/tls`. The default describes a node without TLS.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct TlsStatus {
    /// Where the certificate comes from.
    pub source: &'static str,
    /// When it expires, in RFC 3339.
    pub expire_time: Option<String>,
    /// The SHA-256 of `ca_certificate`, in hex.
    pub ca_fingerprint: Option<String>,
    /// The root of the chain, in PEM.
    pub ca_certificate: Option<String>,
    /// While the cluster's CA is being replaced, that root and the other CA, in PEM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_bundle: Option<String>,
    /// The SHA-256 of the cluster's earlier CAs, which clients should no longer trust.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retired_ca_fingerprints: Vec<String>,
    /// What needs an operator's attention.
    pub warnings: BTreeSet<String>,
}

impl Default for TlsStatus {
    fn default() -> Self {
        Self {
            source: "none",
            expire_time: None,
            ca_fingerprint: None,
            ca_certificate: None,
            ca_bundle: None,
            retired_ca_fingerprints: Vec::new(),
            warnings: BTreeSet::new(),
        }
    }
}

/// The parameters of `sys/init`.
#[derive(Debug, Clone, Copy)]
pub struct InitRequest {
    /// The number of key shares; 0 for a seal that needs none.
    pub shares: u8,
    /// The number of shares needed to reconstruct the key.
    pub threshold: u8,
}

/// The result of `sys/init`. These secrets are returned only once.
pub struct InitResponse {
    /// The shares of the unseal key, or of the recovery key with auto-unseal.
    pub keys: Vec<Zeroizing<Vec<u8>>>,
    /// The initial root token.
    pub root_token: Zeroizing<String>,
}

/// The parameters of `sys/storage/raft/join`, which is sent to the joining node. The token is
/// secret, so this type lacks `Debug`.
#[derive(Clone, Default)]
pub struct JoinRequest {
    /// A member's cluster address as `host:port`, if the token does not contain one.
    pub leader_cluster_addr: Option<String>,
    /// A single-use join token. If `None`, the node uses its own join secret.
    pub token: Option<String>,
    /// Join as a learner that never votes.
    pub non_voter: bool,
}

/// A backup as a stream of chunks.
pub type SnapshotBytes = BoxStream<'static, std::io::Result<Bytes>>;

/// The node behind a [`Gateway`](crate::Gateway).
pub trait Service: Send + Sync + 'static {
    /// Serves a client's request locally, or forwards it to the leader. A request that may write
    /// continues after a hangup, but expensive work that has not started by then can be skipped.
    ///
    /// By default it passes the request to one of the `call` methods.
    fn respond(
        &self,
        request: ClientRequest,
        hangup: Hangup,
        consistency: Consistency,
    ) -> BoxFuture<'_, Served> {
        let request = Request { headers: packed::pack_headers(&request), ..request.request };
        let call = if request.operation.reads() && request.wrap.is_none() && !self.reads_locally() {
            self.call(request)
        } else {
            self.call_with_consistency(request, hangup, consistency)
        };
        Box::pin(async { packed::unpack(call.await) })
    }

    /// Serves a request in the [`packed`] form.
    fn call(&self, request: Request) -> BoxFuture<'_, Result<Response, Error>>;

    /// [`call`](Self::call) for a request that may write, and so continues after a hangup.
    /// Expensive work that has not started by then can be skipped.
    fn call_detached(
        &self,
        request: Request,
        _hangup: Hangup,
    ) -> BoxFuture<'_, Result<Response, Error>> {
        self.call(request)
    }

    /// The `X-Conclave-Epoch` header of responses, if the cluster was ever promoted or recovered.
    fn epoch(&self) -> Option<http::HeaderValue> {
        None
    }

    /// Checks that header of a request.
    fn check_epoch(&self, _seen: &http::HeaderValue) -> crate::EpochVerdict {
        crate::EpochVerdict::Current
    }

    /// Whether another promoted part of the cluster accepts writes too.
    fn has_rival(&self) -> bool {
        false
    }

    /// Whether this node is configured to serve reads from its own state.
    fn reads_locally(&self) -> bool {
        false
    }

    /// [`call_detached`](Self::call_detached) for a client that may accept stale state.
    fn call_with_consistency(
        &self,
        request: Request,
        hangup: Hangup,
        _consistency: Consistency,
    ) -> BoxFuture<'_, Result<Response, Error>> {
        self.call_detached(request, hangup)
    }

    /// The state of this node's API certificate.
    fn tls_status(&self) -> TlsStatus {
        TlsStatus::default()
    }

    /// The leader's URL, if `request` would be forwarded.
    fn leader_for(&self, _request: &Request) -> Option<String> {
        None
    }

    /// Counts a request against its rate limit quota; `None` if no quota applies. Must not block.
    ///
    /// `path` starts at the root namespace, and ends in a slash for a LIST or SCAN. `token` is
    /// called only if the quota counts by identity, and `may_be_exempt` only if the path is exempt.
    fn within_quota(
        &self,
        path: &str,
        client: Option<IpAddr>,
        token: &dyn Fn() -> Option<Token>,
        may_be_exempt: &dyn Fn() -> bool,
    ) -> Option<RateLimitStatus>;

    /// The length of the prefix of `path` that names namespaces below the namespace `named`.
    fn namespace_bytes(&self, named: &str, path: &str) -> usize;

    /// Whether an external plugin serves a path of a namespace.
    fn is_plugin_path<'a>(&'a self, _namespace: &'a str, _path: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async { false })
    }

    /// The node's status, which is available in every state and needs no token.
    fn status(&self) -> NodeStatus;

    /// Why an unsealed node with this status must fail its health checks; `None` if it is ready.
    fn unready_reason(&self, status: &NodeStatus) -> Option<&'static str> {
        (status.leader_id == 0 || !status.has_quorum).then_some("no leader has a quorum")
    }

    /// The result of a health check, with the status that gives its reason.
    fn readiness(&self) -> (NodeStatus, Readiness) {
        let mut status = self.status();
        let is_open =
            status.initialized && !(status.sealed || status.quarantined || status.removed);
        let unready = if is_open { self.unready_reason(&status) } else { None };
        if let Some(reason) = unready {
            reason.clone_into(&mut status.reason);
        }
        let ready = is_open && unready.is_none();
        (status, Readiness::new(ready, !ready, Vec::new()))
    }

    /// Whether the node's configuration sets `emulate_vault`.
    fn emulates_vault(&self) -> bool {
        false
    }

    /// The storage type that status responses report. Only `raft` has high availability.
    fn storage_type(&self) -> &'static str {
        "raft"
    }

    /// Whether this node is a tiebreaker, which is healthy although it is sealed.
    fn is_tiebreaker(&self) -> bool {
        false
    }

    /// The members as this node last knew them, while it has no quorum to check a token with.
    fn last_view(&self) -> Option<serde_json::Value> {
        None
    }

    /// Initializes a cluster with this node as its first member.
    fn init(&self, request: InitRequest) -> BoxFuture<'_, Result<InitResponse, Error>>;

    /// [`init`](Self::init) for a caller that knows that it replaces a lost cluster.
    #[doc(hidden)]
    fn init_replacement(&self, request: InitRequest) -> BoxFuture<'_, Result<InitResponse, Error>> {
        self.init(request)
    }

    /// Checks that a caller with this token may initialize the node, or join it to a cluster.
    #[doc(hidden)]
    fn check_init_token(&self, _token: Option<&Token>) -> Result<(), Error> {
        Ok(())
    }

    /// Submits an unseal key share. With `reset`, discards the submitted shares instead.
    fn unseal(
        &self,
        share: Zeroizing<Vec<u8>>,
        reset: bool,
    ) -> BoxFuture<'_, Result<NodeStatus, Error>>;

    /// Submits one share that also approves the migration to the configured seal.
    fn migrate_seal(&self, _share: Zeroizing<Vec<u8>>) -> BoxFuture<'_, Result<NodeStatus, Error>> {
        Box::pin(async { Err(Error::invalid("seal migration is not supported; omit 'migrate'")) })
    }

    /// Joins this node to a cluster.
    fn join(&self, request: JoinRequest) -> BoxFuture<'_, Result<(), Error>>;

    /// Streams a signed backup of one revision to an authorized caller.
    fn save_snapshot(&self, request: Request) -> BoxFuture<'_, Result<SnapshotBytes, Error>>;

    /// Verifies a backup completely, then replaces the cluster's state with it. `force` also
    /// accepts a backup of another cluster.
    fn restore_snapshot(
        &self,
        request: Request,
        force: bool,
        backup: SnapshotBytes,
    ) -> BoxFuture<'_, Result<Response, Error>>;

    /// Verifies a backup, and reports what [`Self::restore_snapshot`] would do. Nothing changes.
    fn preview_restore(
        &self,
        _request: Request,
        _force: bool,
        _backup: SnapshotBytes,
    ) -> BoxFuture<'_, Result<Response, Error>> {
        unsupported()
    }

    /// The cluster's feature level, if this node can read it. Must not block.
    fn cluster_feature_level(&self) -> Option<u32> {
        None
    }

    /// The pause state that this node has applied. Must not block.
    fn pause(&self) -> Pause {
        Pause::default()
    }

    /// The clock hold that this node has applied, and its clock's skew. Must not block.
    #[doc(hidden)]
    fn clock(&self) -> conclave_routes::status::Clock {
        conclave_routes::status::Clock::default()
    }

    /// The size of the list of problems, as this node last knew it. Must not block.
    #[doc(hidden)]
    fn problem_counts(&self) -> Option<conclave_routes::problems::Counts> {
        None
    }

    /// Streams the node's new log lines to an authorized caller.
    fn monitor(
        &self,
        _request: Request,
    ) -> BoxFuture<'_, Result<BoxStream<'static, Bytes>, Error>> {
        unsupported()
    }

    /// Subscribes an authorized caller to committed changes.
    fn watch(&self, _request: Request) -> BoxFuture<'_, Result<WatchStream, Error>> {
        unsupported()
    }

    /// Metrics, for listeners that serve them without a token.
    fn metrics(&self) -> String;

    /// The metrics of the last interval, if the node emulates Vault's JSON format.
    #[doc(hidden)]
    fn metrics_interval(&self) -> Option<conclave_metrics::internal::Interval> {
        None
    }

    /// The headers to collect for the audit log and for plugins.
    fn header_selection(&self) -> HeaderSelection {
        conclave_mount::packed::header_selection(self.audited_headers())
    }

    /// [`header_selection`](Self::header_selection) as a list of lower-case names.
    fn audited_headers(&self) -> Vec<String> {
        Vec::new()
    }

    /// The web console's response to a GET of this path, if the node serves the console.
    fn page(&self, _path: &str, _: &http::HeaderMap) -> Option<http::Response<&'static str>> {
        None
    }

    /// Headers that replace those of a [page](Self::page), as names and values. Must not block.
    fn page_headers(&self) -> Vec<(String, String)> {
        Vec::new()
    }

    /// Whether CORS allows this origin; `None` if CORS is not configured. Must not block.
    fn allows_origin(&self, _origin: &str) -> Option<bool> {
        None
    }

    /// The headers that CORS allows in a request.
    fn allowed_headers(&self) -> Vec<String> {
        Vec::new()
    }

    /// Generates a random request ID.
    fn make_request_id(&self) -> String;
}

fn unsupported<'a, T: Send + 'a>() -> BoxFuture<'a, Result<T, Error>> {
    let error = Error::new(ErrorCode::UnsupportedOperation, "unsupported operation");
    Box::pin(std::future::ready(Err(error)))
}
