//! `sys/…`: the cluster, its mounts and its policies, one small file each.

mod audit;
mod audited_headers;
mod autopilot;
mod capabilities;
mod config_routes;
mod cors;
mod diagnostics;
mod explain;
mod generate_root;
mod join_token;
mod key_routes;
mod key_shares;
mod lease_quotas;
mod leases;
mod limit_routes;
mod locked_users;
mod member_views;
mod members;
mod metrics;
mod mounts;
mod namespaces;
mod password_policies;
mod plugins;
mod policies;
mod quotas;
mod raft_configuration;
mod rekey;
mod rekey_backup;
mod rotate;
mod seal;
mod sessions;
mod step_down;
mod tools;
mod user_interface;
mod version_history;
mod wrapping;

use conclave_mount::Operation::{Delete, List, Patch, Read, Write};

use crate::help;
use crate::routes::Handler::{Anybody, AnybodyNow, Now, Waits};
use crate::routes::Kind::{ActsHere, ActsOnCluster, Reads, ReadsHere, Streams, WritesRows};
use crate::routes::Tokenless::Always;
use crate::routes::{CoreRoute, not_a_stream};

pub(crate) use autopilot::AUTOPILOT_ROUTES;
pub use autopilot::AutopilotConfig;
pub(crate) use config_routes::CONFIG_ROUTES;
pub(crate) use cors::CorsCache;
pub use cors::CorsRules;
pub(crate) use diagnostics::DIAGNOSTIC_ROUTES;
pub(crate) use key_routes::KEY_ROUTES;
pub(crate) use key_shares::Recipients;
pub(crate) use leases::LEASE_ROUTES;
pub(crate) use limit_routes::LIMIT_ROUTES;
pub(crate) use namespaces::NAMESPACE_ROUTES;
pub(crate) use rotate::maintain as rotate_where_due;
pub(crate) use version_history::{begin as begin_versions, note as note_version};

/// The version in `sys/health` and `sys/seal-status`. Vault's clients enable features by it, so it
/// is the version of the API. Some of their parsers reject a dot after the `+`.
pub const API_VERSION: &str = "1.17.0+conclave";

const fn route(
    pattern: &'static str,
    operation: conclave_mount::Operation,
    kind: crate::routes::Kind,
    handler: crate::routes::Handler,
    help: &'static str,
) -> CoreRoute {
    CoreRoute::new(pattern, operation, kind, handler, help)
}

/// Whether a text can name a header.
fn is_header_name(text: &str) -> bool {
    let token = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c);
    !text.is_empty() && text.chars().all(token)
}

/// Whoever may ask here is also told why a request of theirs was denied.
pub(crate) const EXPLAIN_PATH: &str = "sys/policies/explain";

pub(crate) const ROUTES: &[CoreRoute] = &[
    route("sys/seal", Write, ActsHere, Waits(seal::seal), "Seal this node.").sudo(),
    route(
        "sys/step-down",
        Write,
        ActsOnCluster,
        Waits(step_down::step_down),
        "Transfer leadership to another voter.",
    )
    .sudo(),
    route(
        "sys/storage/raft/configuration",
        Read,
        Reads,
        Waits(raft_configuration::read),
        "List the cluster's members.",
    ),
    route(
        "sys/storage/raft/remove-peer",
        Write,
        ActsOnCluster,
        Waits(members::remove),
        "Remove a member permanently.",
    )
    .takes(&[members::MEMBER]),
    route(
        "sys/storage/raft/promote",
        Write,
        ActsOnCluster,
        Waits(members::promote),
        "Promote a non-voter to voter.",
    )
    .takes(&[members::MEMBER]),
    route(
        "sys/storage/raft/demote",
        Write,
        ActsOnCluster,
        Waits(members::demote),
        "Demote a voter to non-voter.",
    )
    .takes(&[members::MEMBER]),
    route(
        "sys/storage/raft/snapshot",
        Read,
        Streams,
        Now(not_a_stream),
        "Download a signed backup.",
    ),
    route(
        "sys/storage/raft/snapshot",
        Write,
        Streams,
        Now(not_a_stream),
        "Restore a backup of this cluster.",
    ),
    route(
        "sys/storage/raft/snapshot-force",
        Write,
        Streams,
        Now(not_a_stream),
        "Restore a backup without checking that it matches this cluster.",
    ),
    route(
        "sys/storage/raft/join-token",
        Write,
        WritesRows,
        Waits(join_token::create),
        "Create a single-use join token.",
    )
    .takes(&[join_token::JOIN_TOKEN]),
    route("sys/metrics", Read, ReadsHere, Now(metrics::read), "Read this node's metrics."),
    route(
        "sys/sessions/open",
        Write,
        WritesRows,
        Now(sessions::open),
        "Open a session for idempotent requests.",
    )
    .free()
    .takes(&[sessions::OPEN]),
    route("sys/sessions/close", Write, WritesRows, Now(sessions::close), "Close a session.")
        .free()
        .takes(&[sessions::CLOSE]),
    route(
        "sys/internal/specs/openapi",
        Read,
        Reads,
        Anybody(help::openapi),
        "Read the OpenAPI document.",
    )
    .tokenless(Always),
    route(
        "sys/internal/specs/openapi",
        Write,
        Reads,
        Anybody(help::openapi),
        "Read the OpenAPI document.",
    )
    .tokenless(Always)
    .takes(&[help::ASKED]),
    route(
        "sys/internal/ui/mounts",
        Read,
        Reads,
        AnybodyNow(mounts::ui_all),
        "List the mounts that are visible to the caller.",
    )
    .tokenless(Always),
    route(
        "sys/internal/ui/mounts/*path",
        Read,
        Reads,
        AnybodyNow(mounts::ui_one),
        "Read the mount that serves a path.",
    )
    .tokenless(Always),
    route("sys/mounts", Read, Reads, Now(mounts::all), "List enabled secrets engines."),
    route(
        "sys/mounts/*path/tune",
        Read,
        Reads,
        Now(mounts::read_tuning),
        "Read a mount's settings.",
    ),
    route(
        "sys/mounts/*path/tune",
        Write,
        WritesRows,
        Now(mounts::tune),
        "Tune a mount's settings.",
    )
    .takes(&[mounts::TUNING]),
    route("sys/mounts/*path", Read, Reads, Now(mounts::one), "Read a secrets engine mount."),
    route("sys/mounts/*path", Write, WritesRows, Now(mounts::enable), "Enable a secrets engine.")
        .takes(&[mounts::ENABLE]),
    route(
        "sys/mounts/*path",
        Delete,
        WritesRows,
        Now(mounts::disable),
        "Disable a secrets engine, revoke its leases and delete its data.",
    ),
    route("sys/auth", Read, Reads, Now(mounts::all_auth), "List enabled auth methods."),
    route(
        "sys/auth/*path/tune",
        Read,
        Reads,
        Now(mounts::read_tuning),
        "Read an auth mount's settings.",
    )
    .sudo(),
    route(
        "sys/auth/*path/tune",
        Write,
        WritesRows,
        Now(mounts::tune),
        "Tune an auth mount's settings.",
    )
    .takes(&[mounts::TUNING])
    .sudo(),
    route("sys/auth/*path", Read, Reads, Now(mounts::one), "Read an auth mount.").sudo(),
    route("sys/auth/*path", Write, WritesRows, Now(mounts::enable), "Enable an auth method.")
        .takes(&[mounts::ENABLE])
        .sudo(),
    route(
        "sys/auth/*path",
        Delete,
        WritesRows,
        Now(mounts::disable),
        "Disable an auth method and revoke its tokens.",
    )
    .sudo(),
    route("sys/remount", Write, WritesRows, Now(mounts::remount), "Move a mount to another path.")
        .takes(&[mounts::REMOUNT])
        .sudo(),
    route(
        "sys/remount/status/:id",
        Read,
        Reads,
        Now(mounts::status),
        "Read the status of a mount move.",
    ),
    route(
        "sys/capabilities",
        Write,
        Reads,
        Now(capabilities::of_token),
        "Read a token's capabilities on paths.",
    )
    .takes(&[capabilities::CAPABILITIES]),
    route(
        "sys/capabilities-accessor",
        Write,
        Reads,
        Now(capabilities::of_accessor),
        "Read a token's capabilities on paths, by accessor.",
    )
    .takes(&[capabilities::CAPABILITIES]),
    route(
        "sys/capabilities-self",
        Write,
        Reads,
        Now(capabilities::own),
        "Read the caller's capabilities on paths.",
    )
    .takes(&[capabilities::CAPABILITIES]),
    route(
        EXPLAIN_PATH,
        Write,
        Reads,
        Now(explain::explain),
        "Explain why policies allow or deny a request.",
    )
    .takes(&[explain::EXPLAIN]),
    route(
        "sys/policies/lint",
        Write,
        Reads,
        Now(policies::lint),
        "Check a policy for likely mistakes.",
    )
    .takes(&[policies::LINT]),
    route("sys/policies/acl", List, Reads, Now(policies::list), "List policies."),
    route("sys/policies/acl/*name", Read, Reads, Now(policies::read), "Read a policy."),
    route(
        "sys/policies/acl/*name",
        Write,
        WritesRows,
        Now(policies::write),
        "Create or update a policy.",
    )
    .takes(&[policies::POLICY]),
    route("sys/policies/acl/*name", Delete, WritesRows, Now(policies::delete), "Delete a policy."),
    route("sys/policies/acl/*name", Patch, WritesRows, Now(policies::patch), "Update a policy.")
        .takes(&[policies::POLICY]),
    route(
        "sys/policies/detailed/acl",
        List,
        Reads,
        Now(policies::list_detailed),
        "List policies with their text.",
    ),
    route("sys/policy", Read, Reads, Now(policies::list_old), "List policies."),
    route("sys/policy", List, Reads, Now(policies::list_old), "List policies."),
    route("sys/policy/*name", Read, Reads, Now(policies::read_old), "Read a policy."),
    route(
        "sys/policy/*name",
        Write,
        WritesRows,
        Now(policies::write),
        "Create or update a policy.",
    )
    .takes(&[policies::POLICY]),
    route("sys/policy/*name", Delete, WritesRows, Now(policies::delete), "Delete a policy."),
    route("sys/audit", Read, ReadsHere, Now(audit::list), "List audit devices.").sudo(),
    route("sys/audit/*path", Write, WritesRows, Waits(audit::enable), "Enable an audit device.")
        .takes(&[audit::DEVICE])
        .sudo(),
    route(
        "sys/audit/*path",
        Delete,
        WritesRows,
        Now(audit::disable),
        "Disable an audit device that was enabled through the API.",
    )
    .sudo(),
    route(
        "sys/audit-hash/*path",
        Write,
        Reads,
        Now(audit::hash),
        "Hash a value as an audit device would.",
    )
    .takes(&[audit::INPUT])
    .sudo(),
    route(
        "sys/audit-anchors",
        Read,
        Reads,
        Now(audit::anchors),
        "Read the committed anchors of each audit log, for verification.",
    )
    .sudo(),
    route(
        "sys/config/auditing/request-headers",
        Read,
        Reads,
        Now(audited_headers::list),
        "List the audited request headers.",
    )
    .sudo(),
    route(
        "sys/config/auditing/request-headers/:name",
        Read,
        Reads,
        Now(audited_headers::read),
        "Read an audited header's settings.",
    )
    .sudo(),
    route(
        "sys/config/auditing/request-headers/:name",
        Write,
        WritesRows,
        Now(audited_headers::write),
        "Add a request header to the audit log.",
    )
    .takes(&[audited_headers::HEADER])
    .sudo(),
    route(
        "sys/config/auditing/request-headers/:name",
        Delete,
        WritesRows,
        Now(audited_headers::delete),
        "Remove a request header from the audit log.",
    )
    .sudo(),
];
