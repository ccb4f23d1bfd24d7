//! Roles, which define who may log in.

use std::collections::BTreeMap;

use conclave_mount::fields::StringList;
use conclave_mount::internal::Meaning;
use conclave_mount::{Context, EngineError, Hint, Json, Response};
use conclave_provider::{
    AliasMetadata, List, Seconds, Setting, TokenSettings, View, existing, make_uuid, read_row,
    require, role_row, settings, warned,
};
use prost::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::config::AuthConfig;
use crate::access::ROW;

settings! {
    pub(crate) struct Role, RoleRequest {
        /// `iam` or `gce`. It cannot be changed.
        #[schemars(transform = Hint::Essential(1), transform = Hint::OneOf(&["iam", "gce"]))]
        #[schemars(transform = Meaning::Other)]
        r#type: String = 1,
        /// The emails or IDs of the allowed service accounts, or `*`.
        #[schemars(transform = Hint::Essential(2), transform = Meaning::Bound)]
        bound_service_accounts | service_accounts: List = 2,
        /// The allowed projects of the service account or instance.
        #[schemars(transform = Hint::Essential(3), transform = Meaning::Bound)]
        bound_projects | project_id: List = 3,
        /// Add the project, its folders and its organization as group aliases.
        #[schemars(transform = Meaning::Other)]
        add_group_aliases: bool = 4,
        /// The longest remaining lifetime of a self-signed JWT. Defaults to 15 minutes.
        #[schemars(transform = Meaning::Other)]
        max_jwt_exp: Seconds = 5,
        /// Let an IAM role accept the metadata server's tokens. Defaults to true.
        #[schemars(transform = Meaning::Permission)]
        allow_gce_inference: bool = 6,
        /// The allowed zones of the instance.
        #[schemars(transform = Meaning::Bound)]
        bound_zones | bound_zone: List = 7,
        /// The allowed regions of the instance, unless zones are given.
        #[schemars(transform = Meaning::Bound)]
        bound_regions | bound_region: List = 8,
        /// The instance must be in one of these groups.
        #[schemars(transform = Meaning::Bound)]
        bound_instance_groups | bound_instance_group: List = 9,
        /// The labels that the instance must have, as `key:value`.
        #[schemars(transform = Meaning::Bound)]
        bound_labels: Labels = 10,
    }
    flatten {
        token: TokenSettings = 11,
        alias: AliasMetadata = 13,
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

pub(crate) async fn read(cx: Context<'_>) -> Result<Json<View<Role>>, EngineError> {
    let Json(role) = read_row::<Role>(cx).await?;
    let view = View::of(&role).without_empty(&[
        "bound_instance_groups",
        "bound_labels",
        "bound_projects",
        "bound_regions",
        "bound_service_accounts",
        "bound_zones",
        "max_jwt_exp",
    ]);
    Ok(Json(if role.is_gce() {
        view.without(&["allow_gce_inference", "max_jwt_exp"])
    } else {
        view
    }))
}

pub(crate) async fn write(
    mut cx: Context<'_>,
    mut body: RoleRequest,
) -> Result<Response, EngineError> {
    body.resolve_aliases()?;
    let iam_fields = [
        ("allow_gce_inference", body.allow_gce_inference.is_some_and(|flag| flag.0)),
        ("max_jwt_exp", body.max_jwt_exp.is_some_and(|duration| duration.0 > 0)),
    ];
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
    role.store(&mut cx)?;
    let unused = iam_fields.into_iter().filter(|(_, is_set)| *is_set && role.is_gce());
    let unused = unused.map(|(field, _)| format!("'{field}' has no effect on a role of type gce"));
    let has_both = !role.bound_zones.is_empty() && !role.bound_regions.is_empty();
    Ok(warned(
        unused
            .chain(has_both.then(|| "'bound_regions' has no effect with 'bound_zones'".to_owned())),
    ))
}

pub(crate) async fn edit_accounts(
    mut cx: Context<'_>,
    body: EditRequest,
) -> Result<(), EngineError> {
    let mut role = body.role(&mut cx, "iam")?;
    role.bound_service_accounts.0.extend(body.add.0);
    role.bound_service_accounts.0.retain(|name| !body.remove.0.contains(name));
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

impl RoleRequest {
    /// An empty value must not displace the constraint that its other name sets.
    fn resolve_aliases(&mut self) -> Result<(), EngineError> {
        for (name, current, deprecated) in [
            (
                "bound_service_accounts",
                &mut self.bound_service_accounts,
                &mut self.service_accounts,
            ),
            ("bound_projects", &mut self.bound_projects, &mut self.project_id),
            ("bound_zones", &mut self.bound_zones, &mut self.bound_zone),
            ("bound_regions", &mut self.bound_regions, &mut self.bound_region),
            (
                "bound_instance_groups",
                &mut self.bound_instance_groups,
                &mut self.bound_instance_group,
            ),
        ] {
            if let Some(list) = deprecated.take().filter(|list| !list.0.is_empty()) {
                let is_unset = current.replace(list).is_none_or(|list| list.0.is_empty());
                require!(is_unset, "set only one of '{name}' and its deprecated name");
            }
        }
        Ok(())
    }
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

    fn store(&mut self, cx: &mut Context<'_>) -> Result<(), EngineError> {
        self.bound_service_accounts.normalize();
        self.bound_projects.normalize();
        self.bound_zones.normalize();
        self.bound_regions.normalize();
        self.bound_instance_groups.normalize();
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
