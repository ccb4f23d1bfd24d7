//! The request and response bodies of a role.

use std::collections::BTreeMap;

use conclave_mount::fields::{Boolean, DurationMs, Integer, StringList, present};
use conclave_mount::internal::Meaning;
use conclave_mount::{
    AliasMetadataBody, EngineError, Hint, Networks, TokenFieldsBody, TokenFieldsView,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::record::RoleRecord;
use super::role_id;

/// The most CIDR blocks in one list.
const NETWORKS_MAX: usize = 128;

/// A role update. Omitted fields keep their values.
#[derive(Deserialize, JsonSchema)]
pub(super) struct Settings {
    /// A custom role ID. Generated if omitted.
    #[serde(default, deserialize_with = "present")]
    #[schemars(transform = Meaning::Other)]
    role_id: Option<String>,
    /// Whether a login requires a secret ID. Defaults to true.
    #[serde(default, deserialize_with = "present")]
    #[schemars(transform = Meaning::Requirement)]
    bind_secret_id: Option<Boolean>,
    /// CIDR blocks from which clients can log in.
    #[serde(default, deserialize_with = "present")]
    #[schemars(transform = Meaning::BoundNetworks)]
    secret_id_bound_cidrs: Option<StringList>,
    /// Deprecated alias of `secret_id_bound_cidrs`.
    #[serde(default, deserialize_with = "present")]
    #[schemars(transform = Hint::Deprecated, transform = Meaning::BoundNetworks)]
    bound_cidr_list: Option<StringList>,
    /// Number of logins that a new secret ID allows; 0 means unlimited.
    #[schemars(transform = Hint::Essential(2), transform = Meaning::Limit)]
    secret_id_num_uses: Option<Integer>,
    /// TTL of new secret IDs; 0 means no expiry.
    #[schemars(transform = Hint::Essential(1), transform = Meaning::Limit)]
    secret_id_ttl: Option<DurationMs>,
    /// Causes a warning: secret IDs are always local to the cluster.
    #[schemars(transform = Meaning::Other)]
    local_secret_ids: Option<Boolean>,
    /// Deprecated alias of `token_policies`.
    #[serde(default, deserialize_with = "present")]
    #[schemars(transform = Hint::Deprecated, transform = Meaning::Policies)]
    policies: Option<StringList>,
    /// Deprecated alias of `token_period`.
    #[schemars(transform = Hint::Deprecated, transform = Meaning::Limit)]
    period: Option<DurationMs>,
    #[serde(flatten)]
    token: TokenFieldsBody,
    #[serde(flatten)]
    alias_metadata: AliasMetadataBody,
}

impl Settings {
    /// Applies the given fields. A field overrides its deprecated alias.
    pub(super) fn apply(self, role: &mut RoleRecord, is_new: bool) -> Result<(), EngineError> {
        if let Some(id) = self.role_id {
            role.role_id = role_id::check(id)?;
        }
        if let Some(Boolean(binds)) = self.bind_secret_id {
            role.binds_secret_id = binds;
        }
        if let Some(StringList(networks)) = self.secret_id_bound_cidrs.or(self.bound_cidr_list) {
            role.login_cidrs = check_networks("secret_id_bound_cidrs", networks)?;
        }
        if let Some(Integer(uses)) = self.secret_id_num_uses {
            role.secret_id_uses = uses;
        }
        if let Some(DurationMs(ms)) = self.secret_id_ttl {
            role.secret_id_ttl_ms = ms;
        }
        match self.local_secret_ids {
            Some(Boolean(local)) if is_new => role.local_secret_ids = local,
            Some(Boolean(local)) if local != role.local_secret_ids => {
                return Err(EngineError::invalid(
                    "local_secret_ids can only be modified during role creation",
                ));
            }
            _ => {}
        }
        if let Some(StringList(policies)) = self.policies {
            role.token.set_policies(policies)?;
        }
        if let Some(DurationMs(ms)) = self.period {
            role.token.period_ms = ms;
        }
        self.alias_metadata.apply(&mut role.alias_metadata)?;
        self.token.apply(&mut role.token)
    }
}

/// Validates the CIDR blocks in the field `name`.
pub(super) fn check_networks(name: &str, nets: Vec<String>) -> Result<Vec<String>, EngineError> {
    if nets.len() > NETWORKS_MAX || Networks::parse(&nets).is_err() {
        return Err(EngineError::invalid(format!(
            "'{name}' must hold at most {NETWORKS_MAX} IP addresses or CIDR blocks, such as \
             10.1.0.0/16"
        )));
    }
    Ok(nets)
}

/// A role in a response.
#[derive(Serialize)]
pub(super) struct RoleView<'a> {
    alias_metadata: &'a BTreeMap<String, String>,
    bind_secret_id: bool,
    local_secret_ids: bool,
    secret_id_bound_cidrs: &'a [String],
    secret_id_num_uses: u64,
    secret_id_ttl: u64,
    #[serde(flatten)]
    token: TokenFieldsView<'a>,
    /// The deprecated names, which older tools read. They are omitted if unset.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    policies: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    period: Option<u64>,
}

impl<'a> RoleView<'a> {
    pub(super) fn new(role: &'a RoleRecord) -> Self {
        let period = role.token.period_ms / 1000;
        Self {
            alias_metadata: &role.alias_metadata,
            bind_secret_id: role.binds_secret_id,
            local_secret_ids: role.local_secret_ids,
            secret_id_bound_cidrs: &role.login_cidrs,
            secret_id_num_uses: role.secret_id_uses,
            secret_id_ttl: role.secret_id_ttl_ms / 1000,
            token: role.token.view(),
            policies: role.token.policy_names(),
            period: (period > 0).then_some(period),
        }
    }
}
