//! Role tags: signed instance tags that narrow a role.
//!
//! A tag is `v1:<nonce>:r=<role>:d=<bool>:m=<bool>[:p=<policies>][:i=<instance>][:t=<seconds>]:<HMAC>`.
//! Its base64 is URL-safe. That of an imported role's tags is standard and padded.

use aws_lc_rs::hmac;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use conclave_mount::fields::{DurationMs, StringList};
use conclave_mount::internal::Meaning;
use conclave_mount::{Context, EngineError, Hint, Json};
use conclave_provider::{Seconds, existing, require, role_row};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::access_list::{self, DENY_LIST, Entry};
use super::role::Role;

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct TagRequest {
    /// A subset of the role's policies. Defaults to all of them.
    #[schemars(transform = Hint::policies())]
    policies: Option<StringList>,
    /// The only instance that may use the tag.
    instance_id: String,
    /// The maximum TTL of tokens.
    max_ttl: Option<DurationMs>,
    /// Accept a new nonce after a restart, if the role allows that too.
    allow_instance_migration: bool,
    /// Allow only one login for each instance.
    #[schemars(transform = Meaning::Requirement)]
    disallow_reauthentication: bool,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct TagResponse {
    tag_key: String,
    tag_value: String,
}

pub(crate) async fn create(
    mut cx: Context<'_>,
    body: TagRequest,
) -> Result<Json<TagResponse>, EngineError> {
    let name = cx.param("role");
    let role: Role = existing(&mut cx, &role_row(name))?;
    require!(!role.role_tag.is_empty(), "the role has no 'role_tag'");
    let mut fields = vec![
        format!("r={name}"),
        format!("d={}", body.disallow_reauthentication),
        format!("m={}", body.allow_instance_migration),
    ];
    fields.extend(body.policies.map(|list| format!("p={}", list.0.join(",").to_lowercase())));
    fields.extend((!body.instance_id.is_empty()).then(|| format!("i={}", body.instance_id)));
    fields.extend(body.max_ttl.map(|ttl| format!("t={}", Seconds::from(ttl).0)));
    require!(
        !fields.concat().contains([':', '/']),
        "names in a role tag cannot contain ':' or '/'"
    );
    let text = format!("v1:{}:{}", BASE64.encode(cx.random::<8>()), fields.join(":"));
    let tag_value = format!("{text}:{}", BASE64.encode(hmac::sign(&key(&role), text.as_bytes())));
    require!(tag_value.len() <= 256, "the tag would exceed EC2's limit of 256 characters");
    apply(&mut cx, &tag_value, &body.instance_id, &mut role.clone())?;
    Ok(Json(TagResponse { tag_key: role.role_tag, tag_value }))
}

pub(crate) async fn deny(mut cx: Context<'_>) -> Result<(), EngineError> {
    let tag = access_list::entry_name(&cx);
    let name = field(&tag, "r=").ok_or_else(invalid)?;
    let role = existing(&mut cx, &role_row(name))?;
    verify(&tag, &role)?;
    let entry = Entry { role: name.to_owned(), ..Entry::default() };
    entry.store(&mut cx, DENY_LIST, &canonical(&tag), &role)
}

/// Narrows `role` to what `tag` allows.
pub(crate) fn apply(
    cx: &mut Context<'_>,
    tag: &str,
    instance_id: &str,
    role: &mut Role,
) -> Result<(), EngineError> {
    verify(tag, role)?;
    let row = format!("{DENY_LIST}/{}", canonical(tag));
    require!(!cx.storage().contains(&row)?, "the role tag is denied");
    let is_ours = field(tag, "i=").is_none_or(|id| id == instance_id);
    require!(is_ours, "the role tag is for another instance");
    role.disallow_reauthentication |= field(tag, "d=") == Some("true");
    role.allow_instance_migration &= field(tag, "m=") == Some("true");
    let token = &mut role.token.0;
    if let Some(policies) = field(tag, "p=") {
        let policies = policies.split_terminator(',').filter(|policy| *policy != "default");
        let policies: Vec<_> = policies.map(str::to_owned).collect();
        let allowed = token.policy_names();
        let is_subset = policies.iter().all(|policy| allowed.contains(policy));
        require!(is_subset, "the tag's 'policies' must be a subset of the role's");
        token.set_policies(policies)?;
    }
    let tag_ms = Seconds(field(tag, "t=").and_then(|text| text.parse().ok()).unwrap_or(0)).ms();
    let limits = [token.explicit_max_ttl_ms, tag_ms].into_iter().filter(|ms| *ms > 0);
    token.explicit_max_ttl_ms = limits.min().unwrap_or(0);
    Ok(())
}

/// A tag's name in the deny list. It has no slash, and is the same for every encoding of the HMAC.
pub(crate) fn canonical(tag: &str) -> String {
    let Some((text, signature)) = tag.rsplit_once(':') else { return tag.to_owned() };
    format!("{}:{}", text.replace('/', "_"), url_safe(signature))
}

fn url_safe(base64: &str) -> String {
    base64.trim_end_matches('=').replace('+', "-").replace('/', "_")
}

/// Each role has its own key. The decoder is strict, so a valid tag has one [`canonical`] name.
fn verify(tag: &str, role: &Role) -> Result<(), EngineError> {
    let (text, signature) = tag.rsplit_once(':').ok_or_else(invalid)?;
    let signature = BASE64.decode(url_safe(signature)).map_err(|_| invalid())?;
    hmac::verify(&key(role), text.as_bytes(), &signature).map_err(|_| invalid())
}

fn field<'a>(tag: &'a str, prefix: &str) -> Option<&'a str> {
    tag.split(':').find_map(|field| field.strip_prefix(prefix))
}

fn key(role: &Role) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, role.tag_key.as_bytes())
}

fn invalid() -> EngineError {
    EngineError::invalid("the role tag was not issued for this role")
}
