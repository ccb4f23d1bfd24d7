//! Reports what changes because of Vault's configuration file and version.

use conclave_mount::format_duration;

use crate::snapshot::version_numbers;
use crate::{Mount, Namespace};

pub(crate) fn compare_configuration(root: &Namespace, emulates_vault: bool) {
    let note = |message: &str| root.source.note_at("configuration", message);
    if !emulates_vault {
        note(
            "set `emulate_vault = true` on every node, so that scripts, alerts and log parsers get \
             the output that they expect from Vault",
        );
    }
    let node = &root.kernel().settings;
    let Some(vault) = &root.target.vault.settings else {
        return note(
            "Vault's default_lease_ttl, max_lease_ttl and user_lockout are not in its storage; pass \
             --vault-config to compare them with the node's",
        );
    };
    for (name, values) in [
        ("default_lease_ttl", [vault.default_ttl_ms(), node.default_ttl_ms()]),
        ("max_lease_ttl", [vault.max_ttl_ms(), node.max_ttl_ms()]),
    ] {
        let [theirs, ours] = values.map(format_duration);
        if theirs != ours {
            note(&format!(
                "the node's {name} of {ours} differs from Vault's; set `{name} = \"{theirs}\"` on \
                 every node, and import again"
            ));
        }
    }
    if vault.user_lockout != node.user_lockout {
        note("the node's user_lockout blocks differ from Vault's; copy them to every node");
    }
}

/// Conclave behaves like a current Vault, so the import of an older one is also an upgrade.
pub(crate) fn compare_version(root: &Namespace, mounts: &[Mount]) {
    // Vault has recorded its versions since 1.9.
    let version = root.source.keys("core/versions/").map(version_numbers).max().unwrap_or_default();
    for (since, types, change) in
        CHANGES.iter().filter(|(since, ..)| version < version_numbers(since))
    {
        let message = format!("as in Vault {since} and later, {change}");
        if types.is_empty() {
            root.source.note_at("sys/", &message);
        }
        for Mount { record, source, .. } in mounts {
            let prefix = if record.is_auth() { "auth/" } else { "" };
            if types.contains(&format!("{prefix}{}", record.kind).as_str()) {
                source.note_at("", &message);
            }
        }
    }
}

/// A version of Vault, the mount types that it changed (none for the whole server), and the change.
const CHANGES: &[(&str, &[&str], &str)] = &[
    ("1.10", &[], "new tokens begin with `hvs.` or `hvb.`; check clients that validate tokens"),
    (
        "1.13",
        &["auth/ldap", "auth/userpass"],
        "repeated failed logins lock a user out; tune user_lockout_config to change that",
    ),
    (
        "1.14.3",
        &["transit"],
        "encryption refuses a nonce that the key does not need; remove it from the requests",
    ),
    (
        "1.17",
        &["auth/jwt", "auth/oidc"],
        "a JWT with an `aud` claim needs a role with bound_audiences; set them",
    ),
    (
        "1.17.6",
        &["ssh"],
        "signing needs valid_principals or a default_user; send them, or set allow_empty_principals \
         on the role",
    ),
    (
        "1.20.3",
        &[],
        "a JSON object or array in a request may have 10,000 entries; raise the listener's \
         max_json_* limits for more",
    ),
    (
        "1.20.3",
        &["transit"],
        "large values are refused: Conclave accepts requests of 5 MiB, or about 3.7 MiB of \
         plaintext; re-encrypt larger data with a data key before the cut-over",
    ),
];
