//! Converts and compares the settings of a mount.

use serde_json::{Value, json};

use crate::limits::{LOCKOUT_S_MAX, LOCKOUT_THRESHOLD_MAX};
use crate::pass::{Outcome, Pass};
use crate::{Error, Status, fields};

/// The source mount's settings in the form of a request. Reports those that cannot be copied.
pub(crate) fn wanted(pass: &Pass<'_>, path: &str, mount: &Value) -> Value {
    let mut tuning = of(mount);
    let mut left_out = set_fields(mount, WITHOUT_EFFECT);
    if is_token_mount(mount) {
        left_out.extend(set_fields(mount, AUDIT_KEYS));
        AUDIT_KEYS.iter().for_each(|name| tuning[name] = Value::Null);
    }
    note_left_out(pass, path, &left_out);
    if !["", "default"].contains(&fields::text(&mount["config"], "identity_token_key")) {
        let advice = "identity_token_key names an OIDC key, which is not copied; create the key, \
            and tune the mount";
        pass.note(path, Status::Manual, advice);
    }
    if !fields::is_unset(&mount["config"]["allowed_managed_keys"]) {
        pass.note(path, Status::Manual, MANAGED_KEYS);
    }
    for (name, limit) in LOCKOUT_LIMITS {
        if tuning[LOCKOUT][name].as_u64() > Some(limit) {
            tuning[LOCKOUT][name] = limit.into();
            let advice = format!("{name} is lowered to the limit of {limit}; check that it suits");
            pass.note(path, Status::Manual, &advice);
        }
    }
    tuning
}

/// Reports the settings of a built-in mount that cannot be tuned on the target.
pub(crate) fn note_built_in(pass: &Pass<'_>, path: &str, mount: &Value) {
    note_left_out(pass, path, &set_fields(mount, AUDIT_KEYS));
}

/// Tunes a mount that the target already has.
pub(crate) async fn update(
    pass: &Pass<'_>,
    route: &str,
    mut wanted: Value,
    [source, target]: [&Value; 2],
) -> Result<Outcome, Error> {
    let mut existing = of(target);
    // Every namespace has a token mount, so a first run finds one with the default settings.
    let is_default =
        |(name, value): (&String, &Value)| name == "token_type" || fields::is_unset(value);
    let is_untouched = is_token_mount(target) && fields::entries(&existing).all(is_default);
    // The target reports its defaults for the lockout settings that the source leaves at 0.
    if let Some(lockout) = existing[LOCKOUT].as_object_mut() {
        lockout.retain(|name, _| name == DISABLE || !wanted[LOCKOUT][name].is_null());
    }
    if existing[LOCKOUT][DISABLE] == true && wanted[LOCKOUT][DISABLE] != true {
        wanted[LOCKOUT][DISABLE] = false.into();
    }
    // Another description alone is no conflict: built-in mounts have their own.
    if pass.options.overwrite {
        wanted["description"] = source["description"].clone();
        existing["description"] = target["description"].clone();
    }
    let differing = fields::entries(&wanted).filter(|(name, value)| existing[*name] != **value);
    let wanted = differing.map(|(name, value)| (name, value.clone())).collect();
    let is_allowed = is_untouched || pass.options.overwrite;
    pass.update(&format!("{route}/tune"), &wanted, &existing, is_allowed).await
}

pub(crate) fn of(mount: &Value) -> Value {
    let mut tuning = fields::pick(&mount["config"], &[COPIED, AUDIT_KEYS].concat());
    // OpenBao reports this for the token mounts of namespaces.
    if tuning["token_type"] == "default" {
        tuning["token_type"] = json!("default-service");
    }
    // Lockout settings are read as `user_lockout_*` and written as `lockout_*`.
    let lockout = fields::entries(&mount["config"][LOCKOUT]);
    let set = lockout.filter(|(_, value)| !fields::is_unset(value));
    let set: Value =
        set.map(|(name, value)| (name.trim_start_matches("user_"), value.clone())).collect();
    tuning[LOCKOUT] = if fields::is_unset(&set) { Value::Null } else { set };
    tuning
}

fn set_fields(mount: &Value, names: &[&'static str]) -> Vec<&'static str> {
    names.iter().copied().filter(|name| !fields::is_unset(&mount["config"][name])).collect()
}

fn note_left_out(pass: &Pass<'_>, path: &str, names: &[&str]) {
    if !names.is_empty() {
        let names = names.join(", ");
        let advice = format!("Conclave does not support {names} here; check what relies on it");
        pass.note(path, Status::Manual, &advice);
    }
}

fn is_token_mount(mount: &Value) -> bool {
    ["token", "ns_token"].contains(&fields::text(mount, "type"))
}

const MANAGED_KEYS: &str = "the registrations in allowed_managed_keys are not copied; register each \
    with `conclave write sys/managed-keys/TYPE/NAME ...`, and list it by its name, because its UUID \
    changes";
const LOCKOUT: &str = "user_lockout_config";
const DISABLE: &str = "lockout_disable";
const LOCKOUT_LIMITS: [(&str, u64); 3] = [
    ("lockout_threshold", LOCKOUT_THRESHOLD_MAX),
    ("lockout_duration", LOCKOUT_S_MAX),
    ("lockout_counter_reset_duration", LOCKOUT_S_MAX),
];
const COPIED: &[&str] = &[
    "default_lease_ttl",
    "max_lease_ttl",
    "listing_visibility",
    "token_type",
    "passthrough_request_headers",
    "allowed_response_headers",
    "allowed_managed_keys",
];
const AUDIT_KEYS: &[&str] = &["audit_non_hmac_request_keys", "audit_non_hmac_response_keys"];
const WITHOUT_EFFECT: &[&str] = &["delegated_auth_accessors", "trim_request_trailing_slashes"];
