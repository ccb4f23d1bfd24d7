//! Describes the routes that the gateway serves without a core.

use conclave_mount::{BodyFields, Kind, Route, word};

use crate::Operation::{self, Read, Write};

/// These are served in every state of the node, without a token.
pub const NODE_ROUTES: &[Route] = &[
    route("sys/health", &[Read], "Report this node's health in the status code.", &[]),
    route("sys/leader", &[Read], "Read the cluster's leader.", &[]),
    route("sys/seal-status", &[Read], "Read this node's seal status.", &[]),
    route("sys/init", &[Read], "Read whether the cluster is initialised.", &[]),
    route(
        "sys/init",
        &[Write],
        "Initialise the cluster and return its key shares and root token.",
        &[INIT],
    ),
    route("sys/unseal", &[Write], "Submit an unseal key share.", &[UNSEAL]),
    route("sys/storage/raft/join", &[Write], "Join this node to a cluster.", &[JOIN]),
];

const fn route(
    pattern: &'static str,
    operations: &'static [Operation],
    help: &'static str,
    bodies: &'static [BodyFields],
) -> Route {
    Route::new(pattern, operations, help).public().takes(bodies)
}

const INIT: BodyFields = BodyFields::elsewhere(&[
    word("secret_shares", "Number of unseal key shares.").holds(Kind::Whole),
    word("secret_threshold", "Number of shares required to unseal.").holds(Kind::Whole),
    word("recovery_shares", "Number of recovery key shares, with auto-unseal.").holds(Kind::Whole),
    word("recovery_threshold", "Number of shares required to reconstruct the recovery key.")
        .holds(Kind::Whole),
    word("pgp_keys", "PGP public keys that encrypt the unseal key shares, one per share.")
        .holds(Kind::Texts),
    word(
        "recovery_pgp_keys",
        "PGP public keys that encrypt the recovery key shares, one per share.",
    )
    .holds(Kind::Texts),
    word("root_token_pgp_key", "PGP public key that encrypts the root token.").holds(Kind::Text),
]);

const UNSEAL: BodyFields = BodyFields::elsewhere(&[
    word("key", "A key share, in hex or base64.").holds(Kind::Text),
    word("reset", "Discard the shares submitted so far.").holds(Kind::Flag),
    word("migrate", "Approves the migration to the configured seal.").holds(Kind::Flag),
]);

const JOIN: BodyFields = BodyFields::elsewhere(&[
    word("join_token", "A single-use join token.").holds(Kind::Text),
    word("leader_cluster_addr", "Cluster address of an existing member.").holds(Kind::Text),
    word(
        "leader_api_addr",
        "API address of an existing member. Its cluster port is assumed to be the next port.",
    )
    .holds(Kind::Text),
    word("non_voter", "Join as a non-voter.").holds(Kind::Flag),
]);
