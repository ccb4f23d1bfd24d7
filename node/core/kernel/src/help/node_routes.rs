//! Describes the routes that the gateway serves itself, even while the node is sealed.

#![expect(dead_code, reason = "the gateway parses these bodies; the types only document them")]

use conclave_mount::Route;
use schemars::JsonSchema;

use crate::Operation::{self, Read, Write};

/// The routes that are served in every state of the node, without a token.
pub const NODE_ROUTES: &[Route] = &[
    route("sys/health", &[Read], "Report this node's health in the status code."),
    route("sys/leader", &[Read], "Read the cluster's leader."),
    route("sys/seal-status", &[Read], "Read this node's seal status."),
    route("sys/tls", &[Read], "Read the expiry and the CA of this node's TLS certificate."),
    route("sys/tls/ca", &[Read], "Download the CA of this node's TLS certificate."),
    route("sys/init", &[Read], "Read whether the cluster is initialised."),
    route("sys/init", &[Write], "Initialise the cluster and return its key shares and root token.")
        .body::<InitBody>(),
    route("sys/unseal", &[Write], "Submit an unseal key share.").body::<UnsealBody>(),
    route("sys/storage/raft/join", &[Write], "Join this node to a cluster.").body::<JoinBody>(),
    route("sys/storage/raft/region/promote", &[Read], "Preview a forced promotion."),
    route(
        "sys/storage/raft/region/promote",
        &[Write],
        "Submit a key share for a forced promotion.",
    )
    .body::<PromoteBody>(),
    route("sys/storage/ticket", &[Write], "Redeem a ticket issued on this node's machine.")
        .body::<TicketBody>(),
];

const fn route(
    pattern: &'static str,
    operations: &'static [Operation],
    help: &'static str,
) -> Route {
    Route::new(pattern, operations, help).public()
}

#[derive(JsonSchema)]
struct InitBody {
    /// Number of unseal key shares.
    secret_shares: Option<u8>,
    /// Number of shares required to unseal.
    secret_threshold: Option<u8>,
    /// Number of recovery key shares, with auto-unseal.
    recovery_shares: Option<u8>,
    /// Number of shares required to reconstruct the recovery key.
    recovery_threshold: Option<u8>,
    /// PGP public keys that encrypt the unseal key shares, one per share.
    pgp_keys: Option<Vec<String>>,
    /// PGP public keys that encrypt the recovery key shares, one per share.
    recovery_pgp_keys: Option<Vec<String>>,
    /// PGP public key that encrypts the root token.
    root_token_pgp_key: Option<String>,
    /// 0 or 1: an automatic seal stores the whole root key.
    stored_shares: Option<u8>,
    /// Create an empty cluster although this node has belonged to another, to restore a backup.
    new_cluster: Option<bool>,
}

#[derive(JsonSchema)]
struct TicketBody {
    /// The ticket's secret.
    ticket: String,
    /// A random value. Only requests with the first claimant can redeem the ticket again.
    claimant: String,
}

#[derive(JsonSchema)]
struct UnsealBody {
    /// A key share, in hex or base64.
    key: Option<String>,
    /// Discard the shares submitted so far.
    reset: Option<bool>,
    /// Approves the migration to the configured seal.
    migrate: Option<bool>,
}

#[derive(JsonSchema)]
struct PromoteBody {
    /// Region whose survivors become the voters. The default is this node's.
    region: Option<String>,
    /// An unseal or recovery key share, in hex or base64.
    key: Option<String>,
    /// Discard the shares submitted so far.
    reset: Option<bool>,
    /// Mark the survivors for good as a rehearsal, which never calls production.
    rehearsal: Option<bool>,
}

#[derive(JsonSchema)]
struct JoinBody {
    /// A single-use join token.
    join_token: Option<String>,
    /// Cluster address of an existing member.
    leader_cluster_addr: Option<String>,
    /// API address of an existing member. Its cluster port is assumed to be the next port.
    leader_api_addr: Option<String>,
    /// Join as a non-voter.
    non_voter: Option<bool>,
}
