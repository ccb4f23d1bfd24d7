//! The handlers of `sys/`: the cluster, keys, mounts, policies, leases, quotas and namespaces.

mod actors;
mod audit;
mod audited_headers;
mod autopilot;
mod backups;
mod capabilities;
mod clock;
mod config_routes;
mod control_groups;
mod cors;
mod diagnostics;
mod explain;
mod generate_root;
mod ha_status;
pub mod import_record;
#[doc(hidden)]
pub mod internal;
mod join_token;
mod kept_response;
mod key_notices;
mod key_routes;
mod key_shares;
mod lease_quotas;
mod leases;
mod limit_routes;
mod locked_users;
mod managed_keys;
mod members;
mod mounts;
pub mod name_rotation;
mod namespaces;
mod node;
mod password_policies;
mod pause;
mod policies;
mod policy_lint;
mod policy_versions;
mod quota_path;
mod quotas;
mod raft_configuration;
mod recoverability;
mod regions;
mod rekey;
mod rekey_backup;
mod resume_checks;
mod rotate;
mod safeguards;
mod sessions;
mod sync_warnings;
mod tls_ca;
mod tools;
mod trash;
mod ui_headers;
mod user_interface;
mod version_history;
mod wrapping;

use conclave_kernel::authorization::EXPLAIN_PATH;
use conclave_kernel::endpoint::{Context, Endpoint, delete, get, list, patch, post};
use conclave_kernel::{Error, Response, errors, help};
use conclave_mount::effects::{ALL, CHANGES, CredentialKind, DELETES, EXPORTS, ROUTINE, SHOWS};

pub use autopilot::{AutopilotConfig, autopilot_config};
pub use conclave_kernel::internal::API_VERSION;
pub use cors::{CorsCache, CorsRules, ORIGINS_MAX, STANDARD_HEADERS};
pub use explain::operation_of;
pub use mounts::import_mount;
pub use namespaces::import;
pub use policies::parse_policy;
pub use rotate::rotate_if_due;
pub use trash::lost::repairs as keep_lost_values;
pub use trash::sweep as sweep_trash;
pub use ui_headers::ui_headers;
pub use version_history::{VERSION, first_version, record_first_version, record_version};

fn is_header_name(text: &str) -> bool {
    let token = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c);
    !text.is_empty() && text.chars().all(token)
}

/// The warnings for settings that are stored but have no effect. Each entry has a field's name,
/// whether it is set, and the reason.
fn no_effect<const N: usize>(settings: [(&str, bool, &str); N]) -> Vec<String> {
    let set = settings.into_iter().filter(|(_, is_set, _)| *is_set);
    set.map(|(name, _, reason)| format!("{name:?} is stored but has no effect: {reason}")).collect()
}

const NOT_REPLICATED: &str = "nothing is replicated to other clusters";

/// The routes of `sys/`.
pub fn routes() -> Vec<Endpoint> {
    let tables = [
        cluster_routes(),
        client_routes(),
        mount_routes(),
        policy_routes(),
        policy_versions::routes(),
        trash::routes(),
        trash::lost::routes(),
        audit_routes(),
        key_routes::routes(),
        leases::routes(),
        limit_routes::routes(),
        managed_keys::routes(),
        config_routes::routes(),
        wrapping::routes(),
        autopilot::routes(),
        backups::routes(),
        regions::routes(),
        pause::routes(),
        clock::routes(),
        tls_ca::routes(),
        safeguards::routes(),
        import_record::routes(),
        diagnostics::routes(),
        namespaces::routes(),
        control_groups::routes(),
    ];
    tables.into_iter().flatten().collect()
}

fn cluster_routes() -> Vec<Endpoint> {
    vec![
        post("sys/seal", "Seal this node.", node::seal)
            .does(CHANGES.locking_out(node::SEALED))
            .removes()
            .node_action()
            .sudo(),
        post("sys/rotate/tls-ca", "Replace the CA of the API certificates.", node::rotate_api_ca)
            .does(CHANGES.locking_out("every client fails until it trusts the new CA"))
            .cluster_action()
            .sudo(),
        post("sys/step-down", "Transfer leadership to another voter.", node::step_down)
            .does(CHANGES)
            .removes()
            .cluster_action()
            .sudo(),
        raft_configuration::route(),
        post("sys/storage/raft/remove-peer", "Remove a member permanently.", members::remove)
            .does(CHANGES.erasing(members::REMOVED))
            .removes()
            .cluster_action(),
        post("sys/storage/raft/promote", "Promote a non-voter to voter.", members::promote)
            .does(CHANGES)
            .controls()
            .cluster_action(),
        post("sys/storage/raft/demote", "Demote a voter to non-voter.", members::demote)
            .does(CHANGES)
            .removes()
            .cluster_action(),
        get("sys/storage/raft/snapshot", "Download a signed backup.", not_a_stream)
            .does(EXPORTS)
            .streams(),
        post("sys/storage/raft/snapshot", "Restore a backup of this cluster.", not_a_stream)
            .does(CHANGES)
            .streams(),
        post(
            "sys/storage/raft/snapshot-force",
            "Restore a backup without checking that it matches this cluster.",
            not_a_stream,
        )
        .does(CHANGES.on("sys/storage/raft/snapshot"))
        .streams(),
        post(
            "sys/storage/raft/snapshot-preview",
            "Verify a backup and report what restoring it would undo.",
            not_a_stream,
        )
        .does(SHOWS)
        .streams()
        .sudo(),
        post("sys/storage/raft/join-token", "Create a single-use join token.", join_token::create)
            .does(CHANGES.issuing(CredentialKind::External).secret(&["join_token"]))
            .controls(),
        get("sys/metrics", "Read this node's metrics.", node::metrics).does(SHOWS).node_read(),
    ]
}

fn client_routes() -> Vec<Endpoint> {
    vec![
        post("sys/sessions/open", "Open a session for idempotent requests.", sessions::open)
            .does(ROUTINE)
            .uncounted(),
        post("sys/sessions/close", "Close a session.", sessions::close).does(ROUTINE).uncounted(),
        get("sys/internal/specs/openapi", "Read the OpenAPI document.", help::openapi)
            .does(SHOWS)
            .public()
            .body::<help::OpenApiBody>(),
        post("sys/internal/specs/openapi", "Read the OpenAPI document.", help::openapi)
            .does(SHOWS)
            .read_only()
            .public()
            .body::<help::OpenApiBody>(),
    ]
}

fn mount_routes() -> Vec<Endpoint> {
    vec![
        get(
            "sys/internal/ui/mounts",
            "List the mounts that are visible to the caller.",
            mounts::ui_all,
        )
        .does(SHOWS.user_data(OPTIONS))
        .public(),
        get("sys/internal/ui/mounts/*path", "Read the mount that serves a path.", mounts::ui_one)
            .does(SHOWS.user_data(OPTIONS))
            .public(),
        get("sys/mounts", "List enabled secrets engines.", mounts::all)
            .does(SHOWS.user_data(OPTIONS)),
        get("sys/mounts/*path/tune", "Read a mount's settings.", mounts::read_tuning)
            .does(SHOWS.on("sys/mounts/*path").user_data(OPTIONS)),
        post("sys/mounts/*path/tune", "Tune a mount's settings.", mounts::tune)
            .does(CHANGES.on("sys/mounts/*path").user_data(OPTIONS))
            .stores_settings()
            .controls(),
        get("sys/mounts/*path", "Read a secrets engine mount.", mounts::one)
            .does(SHOWS.user_data(OPTIONS)),
        post("sys/mounts/*path", "Enable a secrets engine.", mounts::enable)
            .does(CHANGES.user_data(OPTIONS))
            .body::<mounts::EnableBody>(),
        delete(
            "sys/mounts/*path",
            "Disable a secrets engine, revoke its leases and delete its data.",
            mounts::disable,
        )
        .does(DELETES.locking_out("its secrets become unreachable, and its leases are revoked")),
        get("sys/auth", "List enabled auth methods.", mounts::all_auth)
            .does(SHOWS.user_data(OPTIONS)),
        get("sys/auth/*path/tune", "Read an auth mount's settings.", mounts::read_tuning)
            .does(SHOWS.on("sys/auth/*path").user_data(OPTIONS))
            .sudo(),
        post("sys/auth/*path/tune", "Tune an auth mount's settings.", mounts::tune)
            .does(CHANGES.on("sys/auth/*path").user_data(OPTIONS))
            .stores_settings()
            .controls()
            .sudo(),
        get("sys/auth/*path", "Read an auth mount.", mounts::one)
            .does(SHOWS.user_data(OPTIONS))
            .sudo(),
        post("sys/auth/*path", "Enable an auth method.", mounts::enable)
            .does(CHANGES.user_data(OPTIONS))
            .body::<mounts::EnableBody>()
            .sudo(),
        delete("sys/auth/*path", "Disable an auth method and revoke its tokens.", mounts::disable)
            .does(DELETES.locking_out("every token from this auth method is revoked"))
            .sudo(),
        post("sys/remount", "Move a mount to another path.", mounts::remount)
            .does(CHANGES.planned())
            .sudo(),
        get("sys/remount/status/:id", "Read the status of a mount move.", mounts::status)
            .does(SHOWS),
    ]
}

fn policy_routes() -> Vec<Endpoint> {
    vec![
        post("sys/capabilities", "Read a token's capabilities on paths.", capabilities::of_token)
            .does(SHOWS.user_data(ALL))
            .read_only(),
        post(
            "sys/capabilities-accessor",
            "Read a token's capabilities on paths, by accessor.",
            capabilities::of_accessor,
        )
        .does(SHOWS.user_data(ALL))
        .read_only(),
        post(
            "sys/capabilities-self",
            "Read the caller's capabilities on paths.",
            capabilities::own,
        )
        .does(SHOWS.user_data(ALL))
        .read_only(),
        post(EXPLAIN_PATH, "Explain why policies allow or deny a request.", explain::explain)
            .does(SHOWS.secret(&["token"]).user_data(&["parameters"]))
            .read_only(),
        post("sys/policies/lint", "Check a policy for likely mistakes.", policies::lint)
            .does(SHOWS)
            .uncounted()
            .read_only(),
        list("sys/policies/acl", "List policies.", policies::list).does(SHOWS),
        get("sys/policies/acl/*name", "Read a policy.", policies::read).does(SHOWS),
        post("sys/policies/acl/*name", "Create or update a policy.", policies::write)
            .does(CHANGES.planned())
            .controls()
            .body::<policies::Body>(),
        delete("sys/policies/acl/*name", "Delete a policy.", policies::delete).does(DELETES),
        patch("sys/policies/acl/*name", "Update a policy.", policies::patch)
            .does(CHANGES.planned())
            .controls()
            .body::<policies::Body>(),
        list(
            "sys/policies/detailed/acl",
            "List policies with their text.",
            policies::list_detailed,
        )
        .does(SHOWS.on("sys/policies/acl")),
        get("sys/policy", "List policies.", policies::list_legacy)
            .does(SHOWS.on("sys/policies/acl")),
        list("sys/policy", "List policies.", policies::list_legacy)
            .does(SHOWS.on("sys/policies/acl")),
        get("sys/policy/*name", "Read a policy.", policies::read_legacy)
            .does(SHOWS.on("sys/policies/acl/*name")),
        post("sys/policy/*name", "Create or update a policy.", policies::write)
            .does(CHANGES.on("sys/policies/acl/*name").planned())
            .controls()
            .body::<policies::Body>(),
        delete("sys/policy/*name", "Delete a policy.", policies::delete)
            .does(DELETES.on("sys/policies/acl/*name")),
    ]
}

fn audit_routes() -> Vec<Endpoint> {
    vec![
        get("sys/audit", "List audit devices.", audit::list)
            .does(SHOWS.user_data(OPTIONS))
            .node_read()
            .sudo(),
        post("sys/audit/*path", "Enable an audit device.", audit::enable)
            .does(CHANGES.user_data(OPTIONS))
            .sudo(),
        delete(
            "sys/audit/*path",
            "Disable an audit device that was enabled through the API.",
            audit::disable,
        )
        .does(DELETES)
        .sudo(),
        post("sys/audit-hash/*path", "Hash a value as an audit device would.", audit::hash)
            .does(SHOWS.secret(&["input"]))
            .read_only()
            .sudo(),
        get(
            "sys/audit-anchors",
            "Read the committed anchors of each audit log, for verification.",
            audit::anchors,
        )
        .does(SHOWS)
        .sudo(),
        get(
            "sys/config/auditing/request-headers",
            "List the audited request headers.",
            audited_headers::list,
        )
        .does(SHOWS)
        .sudo(),
        get(
            "sys/config/auditing/request-headers/:name",
            "Read an audited header's settings.",
            audited_headers::read,
        )
        .does(SHOWS)
        .sudo(),
        post(
            "sys/config/auditing/request-headers/:name",
            "Add a request header to the audit log.",
            audited_headers::write,
        )
        .does(CHANGES)
        .sudo(),
        delete(
            "sys/config/auditing/request-headers/:name",
            "Remove a request header from the audit log.",
            audited_headers::delete,
        )
        .does(DELETES)
        .sudo(),
    ]
}

const OPTIONS: &[&str] = &["options"];

/// Rejects a non-streaming request to a streaming route.
fn not_a_stream(_: &mut Context<'_>) -> Result<Response, Error> {
    Err(errors::not_a_stream())
}
