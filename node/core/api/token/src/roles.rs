//! `auth/token/roles`: token roles.

use std::collections::BTreeSet;

use conclave_barrier::Transaction;
use conclave_kernel::endpoint::Context;
use conclave_kernel::policy_store::DEFAULT_POLICY;
use conclave_kernel::tokens::{self, RoleRecord};
use conclave_kernel::{Error, Response, errors, rows};
use conclave_mount::fields::{Boolean, DurationMs, Integer, StringList};
use conclave_mount::internal::Meaning;
use conclave_mount::pattern::check_comparisons;
use conclave_mount::{Hint, Networks, check_policy_name, names};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::trash::DeletedRole;

const ROLES_MAX: usize = 100_000;

pub(crate) fn list(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (after, limit) = (cx.request.page.after.as_deref(), cx.request.page.names(ROLES_MAX));
    let page = cx.tx.list(&rows::token_roles(), after, limit).map_err(errors::from_barrier)?;
    if page.names.is_empty() {
        return Err(Error::not_found());
    }
    Ok(Response { has_more: page.more, ..Response::json(&ListView { keys: page.names })? })
}

pub(crate) fn read(cx: &mut Context<'_>) -> Result<Response, Error> {
    let name = cx.name().to_owned();
    let role = tokens::load_role(cx.tx, &name)?.ok_or_else(Error::not_found)?;
    Response::json(&RoleView::new(&name, &role))
}

/// The body of a write that gives any role these settings.
pub fn role_settings(role: &RoleRecord) -> serde_json::Value {
    let mut body = serde_json::json!(RoleView::new("", role));
    // A read omits these if they are empty.
    body["token_bound_cidrs"] = role.bound_cidrs.clone().into();
    body["token_num_uses"] = role.num_uses.into();
    body.as_object_mut().and_then(|fields| fields.remove("name"));
    body
}

pub(crate) fn exists(tx: &mut Transaction, name: &str) -> Result<bool, Error> {
    Ok(tokens::load_role(tx, name)?.is_some())
}

pub(crate) fn write(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let name = cx.name().to_owned();
    let role = tokens::load_role(cx.tx, &name)?;
    names::check(&name, role.is_some())?;
    let mut role = role.unwrap_or_default();
    body.apply(&mut role)?;
    if role.kind == "batch" && (role.period_ms > 0 || role.num_uses > 0) {
        return Err(Error::invalid(
            "'token_type' cannot be 'batch' when role is set to generate periodic tokens or tokens \
             with limited use count",
        ));
    }
    tokens::put_role(cx.tx, &name, &role)?;
    Ok(Response::empty())
}

pub(crate) fn delete(cx: &mut Context<'_>) -> Result<Response, Error> {
    let role = tokens::load_role(cx.tx, cx.name())?;
    names::check(cx.name(), role.is_some())?;
    let Some(role) = role else { return Ok(Response::empty()) };
    tokens::delete_role(cx.tx, cx.name())?;
    cx.discard(&cx.request.path, DeletedRole { role })
}

/// The token's policies under a role that lists policies. `held` are the caller's.
pub(crate) fn policies(
    name: &str,
    role: &RoleRecord,
    requested: Vec<String>,
    held: &[String],
) -> Result<Vec<String>, Error> {
    let policies = match (requested.is_empty(), role.allows_by_name()) {
        (false, _) => requested,
        (true, true) => role.allowed_policies.clone(),
        (true, false) => held.iter().filter(|policy| *policy != DEFAULT_POLICY).cloned().collect(),
    };
    let names = role.allowed_policies.iter().chain(&role.disallowed_policies);
    let globs = role.allowed_policies_glob.iter().chain(&role.disallowed_policies_glob);
    check_comparisons("allowed_policies", names.chain(globs), &policies)?;
    if !policies.iter().all(|policy| role.allows(policy)) {
        return Err(Error::invalid(format!(
            "token policies ({policies:?}) must be subset of the role's allowed policies \
             ({:?}) or glob policies ({:?})",
            role.allowed_policies, role.allowed_policies_glob
        )));
    }
    if let Some(policy) = policies.iter().find(|policy| role.disallows(policy)) {
        return Err(Error::invalid(format!(
            "token policy {policy:?} is disallowed by the role {name:?}"
        )));
    }
    Ok(policies)
}

/// `alias` must be normalized.
pub(crate) fn check_entity_alias(role: &RoleRecord, alias: &str) -> Result<(), Error> {
    match role.allows_alias(alias) {
        true => Ok(()),
        false => Err(Error::invalid("invalid 'entity_alias' value: the role does not allow it")),
    }
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// Policies that the role's tokens may have.
    #[schemars(transform = Hint::Essential(1), transform = Hint::policies())]
    #[schemars(transform = Meaning::AllowedPolicies)]
    allowed_policies: Option<StringList>,
    /// Policies that the role's tokens may not have.
    #[schemars(transform = Hint::policies(), transform = Meaning::Other)]
    disallowed_policies: Option<StringList>,
    /// Like `allowed_policies`, with `*` wildcards.
    #[schemars(transform = Meaning::Other)]
    allowed_policies_glob: Option<StringList>,
    /// Like `disallowed_policies`, with `*` wildcards.
    #[schemars(transform = Meaning::Other)]
    disallowed_policies_glob: Option<StringList>,
    /// Whether the role's tokens are orphans.
    #[schemars(transform = Meaning::Other)]
    orphan: Option<Boolean>,
    /// Whether the role's tokens can be renewed.
    #[schemars(transform = Meaning::Other)]
    renewable: Option<Boolean>,
    /// Suffix appended to the tokens' creation path, for revocation by prefix.
    #[schemars(transform = Meaning::Other)]
    path_suffix: Option<String>,
    /// Deprecated alias of `token_explicit_max_ttl`.
    #[schemars(transform = Hint::Deprecated, transform = Meaning::Limit)]
    explicit_max_ttl: Option<DurationMs>,
    /// Hard limit on the tokens' lifetime, including renewals.
    #[schemars(transform = Meaning::Limit)]
    token_explicit_max_ttl: Option<DurationMs>,
    /// Deprecated alias of `token_period`.
    #[schemars(transform = Hint::Deprecated, transform = Meaning::Limit)]
    period: Option<DurationMs>,
    /// Make the tokens periodic: each renewal resets the TTL to this value.
    #[schemars(transform = Hint::Essential(2), transform = Meaning::Limit)]
    token_period: Option<DurationMs>,
    /// Number of times each token can be used; 0 means unlimited.
    #[schemars(transform = Meaning::Limit)]
    token_num_uses: Option<Integer>,
    /// Deprecated alias of `token_bound_cidrs`.
    #[schemars(transform = Hint::Deprecated, transform = Meaning::BoundNetworks)]
    bound_cidrs: Option<StringList>,
    /// CIDR blocks from which the tokens can be used.
    #[schemars(transform = Meaning::BoundNetworks)]
    token_bound_cidrs: Option<StringList>,
    /// Do not attach the `default` policy.
    #[schemars(transform = Meaning::Other)]
    token_no_default_policy: Option<Boolean>,
    /// `service`, `batch`, `default-service` or `default-batch`.
    #[schemars(transform = Hint::OneOf(&["service", "batch", "default-service", "default-batch"]))]
    #[schemars(transform = Meaning::Other)]
    token_type: Option<String>,
    /// Entity aliases of `auth/token/` that the role's tokens may be associated with.
    #[schemars(transform = Meaning::Bound)]
    allowed_entity_aliases: Option<StringList>,
}

impl Body {
    fn apply(self, role: &mut RoleRecord) -> Result<(), Error> {
        let set = |slot: &mut Vec<String>, list: Option<StringList>| {
            if let Some(StringList(texts)) = list {
                *slot = texts;
            }
        };
        let lower = |list: Option<StringList>| {
            list.map(|StringList(texts)| {
                let texts: BTreeSet<_> = texts.iter().map(|text| text.to_lowercase()).collect();
                StringList(texts.into_iter().collect())
            })
        };
        for StringList(names) in self.allowed_policies.iter().chain(&self.disallowed_policies) {
            names.iter().try_for_each(|name| check_policy_name(name))?;
        }
        set(&mut role.allowed_policies, lower(self.allowed_policies));
        set(&mut role.disallowed_policies, lower(self.disallowed_policies));
        set(&mut role.allowed_policies_glob, lower(self.allowed_policies_glob));
        set(&mut role.disallowed_policies_glob, lower(self.disallowed_policies_glob));
        set(&mut role.allowed_entity_aliases, lower(self.allowed_entity_aliases));
        if let Some(StringList(cidrs)) = self.token_bound_cidrs.or(self.bound_cidrs) {
            Networks::parse(&cidrs)?;
            role.bound_cidrs = Networks::shorten(cidrs);
        }
        if let Some(suffix) = self.path_suffix {
            role.path_suffix = check_suffix(suffix)?;
        }
        if let Some(kind) = self.token_type {
            role.kind = check_kind(kind)?;
        }
        role.orphan = self.orphan.map_or(role.orphan, |Boolean(flag)| flag);
        role.fixed = self.renewable.map_or(role.fixed, |Boolean(renewable)| !renewable);
        role.explicit_max_ttl_ms = self
            .token_explicit_max_ttl
            .or(self.explicit_max_ttl)
            .map_or(role.explicit_max_ttl_ms, |DurationMs(ms)| ms);
        role.period_ms =
            self.token_period.or(self.period).map_or(role.period_ms, |DurationMs(ms)| ms);
        role.num_uses = self.token_num_uses.map_or(role.num_uses, |Integer(uses)| uses);
        role.no_default_policy =
            self.token_no_default_policy.map_or(role.no_default_policy, |Boolean(flag)| flag);
        Ok(())
    }
}

fn check_suffix(suffix: String) -> Result<String, Error> {
    let fits = |c: char| c.is_ascii_alphanumeric() || "-_.:/".contains(c);
    if suffix.len() > 256 || !suffix.chars().all(fits) || suffix.contains("..") {
        return Err(Error::invalid(
            "'path_suffix' may contain letters, digits and -_.:/ but not '..'",
        ));
    }
    Ok(suffix)
}

fn check_kind(kind: String) -> Result<String, Error> {
    match kind.as_str() {
        "" | "default" | "default-service" => Ok("default-service".into()),
        "service" | "batch" | "default-batch" => Ok(kind),
        _ => Err(Error::invalid(
            "invalid 'token_type' value; choose 'service', 'batch', 'default-service' or \
             'default-batch'",
        )),
    }
}

#[derive(Serialize)]
struct ListView {
    keys: Vec<String>,
}

#[derive(Serialize)]
struct RoleView<'a> {
    allowed_entity_aliases: &'a [String],
    allowed_policies: &'a [String],
    allowed_policies_glob: &'a [String],
    disallowed_policies: &'a [String],
    disallowed_policies_glob: &'a [String],
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    bound_cidrs: &'a [String],
    explicit_max_ttl: u64,
    name: &'a str,
    orphan: bool,
    path_suffix: &'a str,
    period: u64,
    renewable: bool,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    token_bound_cidrs: &'a [String],
    token_explicit_max_ttl: u64,
    token_no_default_policy: bool,
    token_num_uses: u64,
    token_period: u64,
    token_type: &'a str,
}

impl<'a> RoleView<'a> {
    fn new(name: &'a str, role: &'a RoleRecord) -> Self {
        Self {
            allowed_entity_aliases: &role.allowed_entity_aliases,
            allowed_policies: &role.allowed_policies,
            allowed_policies_glob: &role.allowed_policies_glob,
            disallowed_policies: &role.disallowed_policies,
            disallowed_policies_glob: &role.disallowed_policies_glob,
            bound_cidrs: &role.bound_cidrs,
            explicit_max_ttl: role.explicit_max_ttl_ms / 1000,
            name,
            orphan: role.orphan,
            path_suffix: &role.path_suffix,
            period: role.period_ms / 1000,
            renewable: !role.fixed,
            token_bound_cidrs: &role.bound_cidrs,
            token_explicit_max_ttl: role.explicit_max_ttl_ms / 1000,
            token_no_default_policy: role.no_default_policy,
            token_num_uses: role.num_uses,
            token_period: role.period_ms / 1000,
            token_type: if role.kind.is_empty() { "default-service" } else { &role.kind },
        }
    }
}
