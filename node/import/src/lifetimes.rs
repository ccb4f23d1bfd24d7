//! Reports credentials that end earlier than they would in Vault.

use conclave_kernel::mounts::MountRecord;
use conclave_mount::format_duration;
use serde_json::{Value, json};

use crate::Namespace;
use crate::odd_fields::duration_ms;

/// Checks the settings of a role or user. Without a `mount`, only a token role has any.
pub(crate) fn check_object(namespace: &Namespace, mount: Option<&MountRecord>, body: &Value) {
    for name in LIFETIMES.iter().filter(|name| mount.is_some() || name.starts_with("token_")) {
        // Vault's default for ACME exceeds its own default maximum.
        if body.get("eab_policy").is_none() {
            check(namespace, mount, name, duration_ms(&body[name]));
        }
    }
    if issues_batch_tokens(mount, body) {
        let settings = &namespace.kernel().settings;
        let settings = namespace.target.vault.settings.as_ref().unwrap_or(settings);
        let ttl = match (duration_ms(&body["token_ttl"]), mount) {
            (0, None) => "the TTL that their creator chose".into(),
            (0, Some(mount)) => {
                format!("a TTL of {}", format_duration(mount.default_ttl_ms(settings)))
            }
            (ms, _) => format!("a TTL of {}", format_duration(ms)),
        };
        namespace.source.note(&format!(
            "batch tokens from here have {ttl}, but stop working at the cut-over; make their \
             clients log in again then, or set token_type=service in Vault one TTL earlier"
        ));
    }
}

/// Whether the role with this body issues batch tokens.
pub(crate) fn issues_batch_tokens(mount: Option<&MountRecord>, body: &Value) -> bool {
    let Some(of_role) = body["token_type"].as_str() else { return false };
    match mount.map_or("", |mount| &mount.token_type) {
        "service" => false,
        "batch" => true,
        "default-batch" => !of_role.ends_with("service"),
        _ => of_role.ends_with("batch"),
    }
}

/// Reports a lifetime that the node's maximum cuts, unless Vault is known to cut it too. Without a
/// `mount`, it belongs to `auth/token/`.
pub(crate) fn check(namespace: &Namespace, mount: Option<&MountRecord>, name: &str, ms: u64) {
    let is_tuned = mount.map_or(namespace.has_token_max_ttl.get(), |it| it.max_lease_ttl_ms > 0);
    let max_ms = namespace.kernel().settings.max_ttl_ms();
    let vault = namespace.target.vault.settings.as_ref();
    if !is_tuned && ms > max_ms && vault.is_none_or(|vault| vault.max_ttl_ms() > max_ms) {
        namespace.source.note(&format!(
            "its {name} exceeds the node's max_lease_ttl of {}, which cuts it when it is issued or \
             renewed; give every node Vault's max_lease_ttl, and import again",
            format_duration(max_ms)
        ));
    }
}

/// Makes the TTLs of a mount consistent, because refusing them would cost all of its data.
pub(crate) fn fit_mount(namespace: &Namespace, mut ttls: Value) -> Value {
    let [default_ms, max_ms] = [DEFAULT, MAX].map(|name| duration_ms(&ttls[name]));
    if max_ms == 0 && default_ms > namespace.kernel().settings.max_ttl_ms() {
        let vault = namespace.target.vault.settings.as_ref();
        let max_ms = vault.map_or(default_ms, conclave_kernel::Settings::max_ttl_ms);
        (ttls[DEFAULT], ttls[MAX]) = (json!(default_ms.min(max_ms) / 1000), json!(max_ms / 1000));
        namespace.source.note(&format!(
            "its {DEFAULT} exceeds the node's {MAX}, so the mount gets its own {MAX} of {}",
            format_duration(max_ms)
        ));
    } else if (1..default_ms).contains(&max_ms) {
        ttls[DEFAULT] = ttls[MAX].clone();
        namespace.source.note(&format!("imported with {DEFAULT} lowered to {MAX}"));
    }
    ttls
}

const DEFAULT: &str = "default_lease_ttl";
const MAX: &str = "max_lease_ttl";

const LIFETIMES: [&str; 10] = [
    "default_ttl",
    "lease",
    "lease_max",
    "max_ttl",
    "secret_id_ttl",
    "token_default_ttl",
    "token_max_ttl",
    "token_period",
    "token_ttl",
    "ttl",
];
