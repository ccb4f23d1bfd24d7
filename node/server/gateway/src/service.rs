//! What both doors need of a node.

use std::net::IpAddr;

use bytes::Bytes;
use conclave_core::{Error, ErrorCode, Pause, Request, Response, Standing, Token, WatchStream};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use zeroize::Zeroizing;

use crate::Hangup;

/// A node's own view of itself and of its cluster; what `seal-status`, `health` and `leader` say.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeStatus {
    /// Whether the cluster was initialised, or this node joined one that was.
    pub initialized: bool,
    /// Whether this node holds no keys.
    pub sealed: bool,
    /// Shares needed to unseal.
    pub threshold: u8,
    /// Shares that exist.
    pub shares: u8,
    /// Shares given in the unseal attempt under way.
    pub progress: u8,
    /// Of that attempt.
    pub nonce: String,
    /// `shamir`, the type of the automatic seal, or `multiseal`.
    pub seal_type: String,
    /// Whether the configured seal differs from the cluster's.
    pub seal_migration: bool,
    /// The configured name.
    pub cluster_name: String,
    /// Empty before initialisation.
    pub cluster_id: String,
    /// 0 before initialisation.
    pub node_id: u64,
    /// The configured name.
    pub node_name: String,
    /// 0 where none is known.
    pub leader_id: u64,
    /// Empty where none is known.
    pub leader_api_addr: String,
    /// Empty where none is known.
    pub leader_cluster_addr: String,
    /// Since when this node leads, as RFC 3339 has it; empty where it does not.
    pub leads_since: String,
    /// Raft's.
    pub term: u64,
    /// Raft's.
    pub committed_index: u64,
    /// Raft's.
    pub applied_index: u64,
    /// Public addresses of all members.
    pub member_api_addrs: Vec<String>,
    /// Whether this node set itself apart because its state differs from its peers'.
    pub quarantined: bool,
    /// Whether this node has learned that its cluster goes on without it.
    pub removed: bool,
    /// Why this node takes no part in its cluster, or not yet, and what to do. Also why its
    /// auto-unseal fails.
    pub reason: String,
    /// Whether this node, as leader, heard from a quorum lately, or as follower from a leader.
    pub has_quorum: bool,
    /// Whether responses leave the version empty. The gateway sets it for `redact_version`.
    pub hides_version: bool,
}

impl NodeStatus {
    /// The version of the API, unless it is hidden.
    pub(crate) fn api_version(&self) -> &'static str {
        if self.hides_version { "" } else { crate::API_VERSION }
    }

    /// The version of Conclave, unless it is hidden.
    pub(crate) fn own_version(&self) -> &'static str {
        if self.hides_version { "" } else { env!("CARGO_PKG_VERSION") }
    }
}

/// `sys/init`.
#[derive(Debug, Clone, Copy)]
pub struct InitRequest {
    /// How many shares the unseal key is split into. 0 with a seal that needs none.
    pub shares: u8,
    /// How many of them open it.
    pub threshold: u8,
}

/// The answer to `sys/init`: the only time these are seen.
pub struct InitResponse {
    /// Shares of the unseal key; of the recovery key where the seal opens by itself.
    pub keys: Vec<Zeroizing<Vec<u8>>>,
    /// The first token.
    pub root_token: Zeroizing<String>,
}

/// `sys/storage/raft/join`, on the node that is to join. It has no `Debug`: its token is secret.
#[derive(Clone, Default)]
pub struct JoinRequest {
    /// `host:port` of a member's peer listener, if the token does not name it.
    pub leader_cluster_addr: Option<String>,
    /// A single-use join token; the node's own join secret otherwise.
    pub token: Option<String>,
    /// Join as a learner that never votes.
    pub non_voter: bool,
}

/// A backup on its way, piece by piece.
pub type SnapshotBytes = BoxStream<'static, std::io::Result<Bytes>>;

/// A node, as its two doors see it.
pub trait Service: Send + Sync + 'static {
    /// Serves a client request here or on the leader, as it needs.
    fn call(&self, request: Request) -> BoxFuture<'_, Result<Response, Error>>;

    /// [`call`](Self::call) for a request that runs on after a hangup, because it may write. Costly
    /// work that has not started by then can be skipped.
    fn call_detached(
        &self,
        request: Request,
        _hangup: Hangup,
    ) -> BoxFuture<'_, Result<Response, Error>> {
        self.call(request)
    }

    /// The leader's URL, where `request` would be handed to it.
    fn leader_for(&self, _request: &Request) -> Option<String> {
        None
    }

    /// Counts a request that arrived here, before anything of it but its head was read, and tells
    /// where its caller stands; none where no rate quota is about it. The path is that from the root
    /// namespace on, with a slash at its end where it lists; `token` is asked where identities are counted.
    /// `may_be_exempt` is asked where the path is an exempt one. Must not wait.
    fn within_quota(
        &self,
        path: &str,
        client: Option<IpAddr>,
        token: &dyn Fn() -> Option<Token>,
        may_be_exempt: &dyn Fn() -> bool,
    ) -> Option<Standing>;

    /// How many bytes at the beginning of `path` name namespaces below `named`.
    fn namespace_bytes(&self, named: &str, path: &str) -> usize;

    /// Answered in every state, without a token.
    fn status(&self) -> NodeStatus;

    /// Initialises the cluster, with this node as its first member.
    fn init(&self, request: InitRequest) -> BoxFuture<'_, Result<InitResponse, Error>>;

    /// Gives one share of the unseal key, or with `reset` forgets those given so far.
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

    /// A signed backup at one revision, for a caller who may have it.
    fn save_snapshot(&self, request: Request) -> BoxFuture<'_, Result<SnapshotBytes, Error>>;

    /// Replaces the cluster's state by a backup, which is verified whole first. `force` takes also
    /// one of another cluster.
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
        let error = Error::new(ErrorCode::UnsupportedOperation, "unsupported operation");
        Box::pin(std::future::ready(Err(error)))
    }

    /// The pause state that this node has applied. Must not wait.
    fn pause(&self) -> Pause {
        Pause::default()
    }

    /// The node's log from now on, for an authorized caller.
    fn monitor(
        &self,
        _request: Request,
    ) -> BoxFuture<'_, Result<BoxStream<'static, Bytes>, Error>> {
        let error = Error::new(ErrorCode::UnsupportedOperation, "unsupported operation");
        Box::pin(std::future::ready(Err(error)))
    }

    /// The changes that an authorized caller subscribes to.
    fn watch(&self, _request: Request) -> BoxFuture<'_, Result<WatchStream, Error>> {
        let error = Error::new(ErrorCode::UnsupportedOperation, "unsupported operation");
        Box::pin(std::future::ready(Err(error)))
    }

    /// Metrics, for listeners that serve them without a token.
    fn metrics(&self) -> String;

    /// The headers that the audit log may hold, in lower case; a request carries no others on.
    fn audited_headers(&self) -> Vec<String> {
        Vec::new()
    }

    /// The web console's response to a GET of this path, if the node serves the console.
    fn page(&self, _path: &str, _: &http::HeaderMap) -> Option<http::Response<&'static str>> {
        None
    }

    /// Whether web pages of this origin may call; none where the cluster has no rules for any. Must
    /// not wait.
    fn allows_origin(&self, _origin: &str) -> Option<bool> {
        None
    }

    /// The headers that calls from such pages may carry.
    fn allowed_headers(&self) -> Vec<String> {
        Vec::new()
    }

    /// Random bytes for request ids.
    fn make_request_id(&self) -> String;
}
