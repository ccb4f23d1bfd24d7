//! Roles, which define who may log in.

use std::collections::{BTreeMap, BTreeSet};

use conclave_mount::fields::StringList;
use conclave_mount::{Context, EngineError};
use conclave_provider::{
    List, Seconds, Setting, TokenSettings, existing, make_uuid, require, role_row, settings,
};
use prost::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::config::AuthConfig;
use crate::access::ROW;

settings! {
    pub(crate) struct Role, RoleRequest {
        /// `iam` or `gce`. It cannot be changed.
        r#type: String = 1,
        /// The emails or IDs of the allowed service accounts, or `*`.
        bound_service_accounts | service_accounts: List = 2,
        /// The allowed projects of the service account or instance.
        bound_projects | project_id: List = 3,
        /// Add the project, its folders and its organization as group aliases.
        add_group_aliases: bool = 4,
        /// The longest remaining lifetime of a self-signed JWT. Defaults to 15 minutes.
        max_jwt_exp: Seconds = 5,
        /// Let an IAM role accept the metadata server's tokens. Defaults to true.
        allow_gce_inference: bool = 6,
        /// The allowed zones of the instance.
        bound_zones | bound_zone: List = 7,
        /// The allowed regions of the instance, unless zones are given.
        bound_regions | bound_region: List = 8,
        /// The instance must be in one of these groups.
        bound_instance_groups | bound_instance_group: List = 9,
        /// The labels that the instance must have, as `key:value`.
        bound_labels: Labels = 10,
    }
    flatten {
        token: TokenSettings = 11,
    }
    state {
        role_id: String = 12,
    }
}

#[derive(Clone, PartialEq, Message, Serialize, JsonSchema)]
pub(crate) struct Labels(
    #[prost(btree_map = "string, string", tag = "1")] pub(crate) BTreeMap<String, String>,
);

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct EditRequest {
    /// The entries to add.
    add: StringList,
    /// The entries to remove.
    remove: StringList,
}

pub(crate) async fn write(mut cx: Context<'_>, body: RoleRequest) -> Result<(), EngineError> {
    let mut role = cx.load(&cx.request.path)?.unwrap_or_else(|| Role {
        max_jwt_exp: Seconds(900),
        allow_gce_inference: true,
        role_id: make_uuid(&cx),
        ..Role::default()
    });
    let old_type = role.r#type.clone();
    role.update(body)?;
    require!(old_type.is_empty() || old_type == role.r#type, "'type' cannot be changed");
    // Google's keys and the node's token are cached with this row.
    if !cx.storage().contains(ROW)? {
        cx.store(ROW, &AuthConfig::new())?;
    }
    role.store(&mut cx)
}

pub(crate) async fn edit_accounts(
    mut cx: Context<'_>,
    body: EditRequest,
) -> Result<(), EngineError> {
    let mut role = body.role(&mut cx, "iam")?;
    let accounts = role.bound_service_accounts.0.into_iter().chain(body.add.0);
    let accounts: BTreeSet<_> = accounts.filter(|name| !body.remove.0.contains(name)).collect();
    role.bound_service_accounts = List(accounts.into_iter().collect());
    role.store(&mut cx)
}

pub(crate) async fn edit_labels(mut cx: Context<'_>, body: EditRequest) -> Result<(), EngineError> {
    let mut role = body.role(&mut cx, "gce")?;
    role.bound_labels.add(body.add)?;
    for label in body.remove.0 {
        role.bound_labels.0.remove(label.split(':').next().unwrap_or_default());
    }
    role.store(&mut cx)
}

impl EditRequest {
    fn role(&self, cx: &mut Context<'_>, kind: &str) -> Result<Role, EngineError> {
        let is_empty = self.add.0.is_empty() && self.remove.0.is_empty();
        require!(!is_empty, "must provide at least one value to add or remove");
        let role: Role = existing(cx, &role_row(cx.param("name")))?;
        require!(role.r#type == kind, "this endpoint needs a role of type {kind}");
        Ok(role)
    }
}

impl Role {
    pub(crate) fn is_gce(&self) -> bool {
        self.r#type == "gce"
    }

    fn store(&self, cx: &mut Context<'_>) -> Result<(), EngineError> {
        let (is_gce, accounts) = (self.is_gce(), &self.bound_service_accounts);
        require!(is_gce || self.r#type == "iam", "'type' must be iam or gce");
        require!(
            is_gce || !accounts.is_empty(),
            "IAM role type must have at least one service account"
        );
        require!(accounts.len() == 1 || !accounts.has("*"), "* must be the only service account");
        require!(self.max_jwt_exp.0 <= 3600, "'max_jwt_exp' cannot be more than one hour");
        let is_located = !self.bound_zones.is_empty() || !self.bound_regions.is_empty();
        require!(
            is_gce || !is_located && self.bound_labels.0.is_empty(),
            "'bound_zones', 'bound_regions' and 'bound_labels' need a role of type gce"
        );
        require!(
            is_located || self.bound_instance_groups.is_empty(),
            "'bound_instance_groups' needs 'bound_zones' or 'bound_regions'"
        );
        cx.store(&role_row(cx.param("name")), self)
    }
}

impl Labels {
    fn add(&mut self, StringList(labels): StringList) -> Result<(), EngineError> {
        for label in labels {
            let invalid = || EngineError::invalid("a label must have the form key:value");
            let (key, value) = label.split_once(':').ok_or_else(invalid)?;
            self.0.insert(key.to_owned(), value.to_owned());
        }
        Ok(())
    }
}

impl Setting for Labels {
    type Input = StringList;

    fn update(&mut self, labels: StringList) -> Result<(), EngineError> {
        self.0.clear();
        self.add(labels)
    }
}
