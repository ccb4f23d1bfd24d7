//! Token roles.

use serde_json::json;

use crate::grants::token_type;
use crate::{Namespace, Result, Rule};

pub(super) fn import(namespace: &Namespace) -> Result {
    namespace.source.mounted("sys/token/", "auth/token/").each("roles/", |name, role| {
        let mut body = role.body(ROLE)?;
        for names in [["token_period", "period"], ["token_explicit_max_ttl", "explicit_max_ttl"]] {
            body[names[0]] = json!(role.seconds(role.either(&names))?);
        }
        let cidrs: Vec<String> = role.get(role.either(&["token_bound_cidrs", "bound_cidrs"]))?;
        body["token_bound_cidrs"] = json!(cidrs);
        body["token_type"] = json!(token_type(role)?);
        ["allowed_", "disallowed_"].iter().try_for_each(|prefix| role.refuse_unread(prefix))?;
        namespace.write_object(&format!("auth/token/roles/{name}"), &body)
    })
}

const ROLE: &[Rule] = &[
    Rule::NonZero(&[
        "allowed_entity_aliases",
        "allowed_policies",
        "allowed_policies_glob",
        "disallowed_policies",
        "disallowed_policies_glob",
        "path_suffix",
        "token_no_default_policy",
        "token_num_uses",
    ]),
    Rule::Flags(&["orphan", "renewable"]),
    Rule::Ignored(&["name"]),
];
