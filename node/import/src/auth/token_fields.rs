//! The `token_*` fields that the roles of all auth methods share.

use serde_json::{Value, json};

use crate::grants::token_type;
use crate::odd_fields::LEGACY_NAMES;
use crate::{Fields, Result, Rule};

/// [`Fields::body`], plus the `token_*` fields. A legacy field such as `policies` or `ttl` applies
/// where its successor is not set.
pub(super) fn role_body(role: &Fields, rules: &[Rule]) -> Result<Value> {
    let mut body = role.body(&[rules, &[SHARED]].concat())?;
    for (field, legacy) in [
        ("token_policies", ["policies", "policies"]),
        ("token_bound_cidrs", ["bound_cidrs", "BoundCIDRs"]),
        ("token_num_uses", ["num_uses", "NumUses"]),
    ] {
        let name = role.either(&[field, legacy[0], legacy[1]]);
        if role.is_set(name) {
            body[field] = role.get(name)?;
        }
    }
    for names in [
        &["token_ttl", "ttl"][..],
        &["token_max_ttl", "max_ttl", "MaxTTL"],
        &["token_period", "period"],
        &["token_explicit_max_ttl"],
    ] {
        body[names[0]] = json!(role.seconds(role.either(names))?);
    }
    body["token_type"] = json!(token_type(role)?);
    Ok(body)
}

/// Also sends each setting under its legacy name if the role has that, so that reads return both.
pub(super) fn repeat_legacy_names(role: &Fields, body: &mut Value) {
    for name in LEGACY_NAMES {
        if role.is_set(name) || role.is_set(&name.replace('_', "")) {
            body[name] = body[format!("token_{name}")].clone();
        }
    }
}

const SHARED: Rule =
    Rule::NonZero(&["token_no_default_policy", "token_strictly_bind_ip", "alias_metadata"]);
