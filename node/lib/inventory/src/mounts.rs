//! Reads the entries of a mount table.

use serde_json::Value;

use crate::fields;

/// The type, under its current name.
pub fn kind(mount: &Value) -> &str {
    match fields::text(mount, "type").trim_start_matches("ns_") {
        "generic" => "kv",
        "openldap" => "ldap",
        kind => kind,
    }
}

/// The version of a KV mount.
pub fn kv_version(mount: &Value) -> Option<u8> {
    (kind(mount) == "kv").then(|| if mount["options"]["version"] == "2" { 2 } else { 1 })
}

/// The types that every namespace has, except `token`.
pub const BUILT_IN: &[&str] = &["system", "identity", "cubbyhole", "agent_registry"];
