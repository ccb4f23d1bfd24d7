//! Roles, which define a service principal's permissions or name an existing application.

use conclave_cloud::{escape, text};
use conclave_mount::internal::Meaning;
use conclave_mount::{Context, EngineError, Hint, Json, Response};
use conclave_provider::{
    List, Map, Seconds, Setting, View, existing, read_row, require, settings, warned,
};
use prost::Message;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::EngineConfig;
use super::grant::{AUTHORIZATION, AUTHORIZATION_VERSION, Grant};
use crate::access::{ROW, connect};
use crate::client::{Client, filter, resource_path};

settings! {
    pub(crate) struct Role, RoleRequest {
        /// A JSON list of Azure roles, each with `role_name` or `role_id`, and `scope`.
        #[schemars(transform = Hint::Essential(1), transform = Hint::Multiline)]
        #[schemars(transform = Meaning::Other)]
        azure_roles: AzureRoles = 1,
        /// A JSON list of groups, each with `group_name` or `object_id`.
        #[schemars(transform = Hint::Multiline, transform = Meaning::Other)]
        azure_groups: Groups = 2,
        /// Add secrets to this existing application instead of creating applications.
        #[schemars(transform = Meaning::Other)]
        application_object_id: String = 3,
        /// Create one application for the role instead of one for each lease.
        #[schemars(transform = Meaning::Other)]
        persist_app: bool = 4,
        /// Purge deleted applications and principals, which otherwise count towards the quota for 30 days.
        #[schemars(transform = Meaning::Other)]
        permanently_delete: bool = 5,
        /// The account types of created applications, such as `AzureADMyOrg`.
        #[schemars(transform = Meaning::Other)]
        sign_in_audience: String = 6,
        /// The tags of created applications.
        #[schemars(transform = Meaning::Other)]
        tags: List = 7,
        /// The initial TTL of a lease.
        #[schemars(transform = Hint::Essential(2), transform = Meaning::Limit)]
        ttl: Seconds = 8,
        /// The maximum TTL of a lease.
        #[schemars(transform = Hint::Essential(3), transform = Meaning::Limit)]
        max_ttl: Seconds = 9,
        /// A further limit on a lease and its secret's lifetime.
        #[schemars(transform = Meaning::Limit)]
        explicit_max_ttl: Seconds = 10,
        /// Metadata to return with the role's credentials.
        #[schemars(transform = Meaning::Other)]
        metadata: Map = 12,
    }
    state {
        /// The row of the persistent application's grant.
        #[serde(skip)]
        persistent: String = 11,
    }
}

#[derive(Clone, PartialEq, Message, Serialize, JsonSchema)]
pub(crate) struct AzureRoles(#[prost(message, repeated, tag = "1")] pub(crate) Vec<AzureRole>);

#[derive(Clone, PartialEq, Message, Serialize, JsonSchema)]
pub(crate) struct Groups(#[prost(message, repeated, tag = "1")] pub(crate) Vec<Group>);

/// Unknown fields are refused, because a dropped `condition` would widen the assignment.
#[derive(Clone, PartialEq, Message, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct AzureRole {
    #[prost(string, tag = "1")]
    role_name: String,
    #[prost(string, tag = "2")]
    pub(crate) role_id: String,
    #[prost(string, tag = "3")]
    pub(crate) scope: String,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct Group {
    #[prost(string, tag = "1")]
    group_name: String,
    #[prost(string, tag = "2")]
    pub(crate) object_id: String,
}

pub(crate) async fn read(cx: Context<'_>) -> Result<Json<View<Role>>, EngineError> {
    let Json(role) = read_row(cx).await?;
    Ok(Json(View::of(&role).without_empty(&["metadata"])))
}

pub(crate) async fn write(mut cx: Context<'_>, body: RoleRequest) -> Result<Response, EngineError> {
    let mut role: Role = cx.load(&cx.request.path)?.unwrap_or_default();
    role.update(body)?;
    role.check()?;
    let client = connect::<EngineConfig>(&mut cx).await?;
    let config: EngineConfig = existing(&mut cx, ROW)?;
    let subscription = client.cloud.setting(&config.subscription_id, &["AZURE_SUBSCRIPTION_ID"]);
    for azure_role in &mut role.azure_roles.0 {
        azure_role.resolve(&client, subscription.as_deref().unwrap_or_default()).await?;
    }
    for group in &mut role.azure_groups.0 {
        group.resolve(&client).await?;
    }
    if !role.application_object_id.is_empty() {
        let path = format!("/applications/{}", escape(&role.application_object_id));
        role.application_object_id = text(&client.graph().get(&path).await?, "id")?.to_owned();
    }
    role.update_persistent_application(&mut cx)?;
    cx.store(&cx.request.path, &role).map(|()| warned(role.warnings()))
}

pub(crate) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    let role: Role = cx.load(&cx.request.path)?.unwrap_or_default();
    Role { persist_app: false, ..role }.update_persistent_application(&mut cx)?;
    cx.delete(&cx.request.path)
}

impl Role {
    pub(crate) fn has_persistent_application(&self) -> bool {
        self.persist_app && self.application_object_id.is_empty()
    }

    /// The settings of created applications do not apply to an existing one.
    fn warnings(&self) -> impl Iterator<Item = String> {
        let fields = [
            ("azure_roles", !self.azure_roles.0.is_empty()),
            ("azure_groups", !self.azure_groups.0.is_empty()),
            ("persist_app", self.persist_app),
            ("permanently_delete", self.permanently_delete),
            ("sign_in_audience", !self.sign_in_audience.is_empty()),
            ("tags", !self.tags.is_empty()),
        ];
        let unused = fields
            .into_iter()
            .filter(|(_, is_set)| *is_set && !self.application_object_id.is_empty());
        unused.map(|(field, _)| format!("'{field}' has no effect with 'application_object_id'"))
    }

    pub(super) fn check(&self) -> Result<(), EngineError> {
        let creates = !self.azure_roles.0.is_empty() || !self.azure_groups.0.is_empty();
        require!(
            creates || !self.application_object_id.is_empty(),
            "set 'application_object_id', 'azure_roles' or 'azure_groups'"
        );
        require!(
            self.ttl.0 <= self.max_ttl.or(u64::MAX).min(self.explicit_max_ttl.or(u64::MAX)),
            "'ttl' cannot be greater than 'max_ttl' or 'explicit_max_ttl'"
        );
        require!(
            self.sign_in_audience.is_empty() || AUDIENCES.contains(&&*self.sign_in_audience),
            "'sign_in_audience' must be one of {}, not \"{:.64}\"",
            AUDIENCES.join(", "),
            self.sign_in_audience
        );
        Ok(())
    }

    fn update_persistent_application(&mut self, cx: &mut Context<'_>) -> Result<(), EngineError> {
        let persists = self.has_persistent_application();
        let mut grant = match std::mem::take(&mut self.persistent).as_str() {
            "" if persists => Grant::new(cx),
            "" => return Ok(()),
            row => existing(cx, row)?,
        };
        if persists {
            grant.assign(cx, self)?;
            self.persistent = grant.row();
        }
        grant.is_revoked = !persists;
        cx.store(&grant.row(), &grant)?;
        cx.effect(&grant.row())
    }
}

impl AzureRole {
    async fn resolve(&mut self, client: &Client, subscription: &str) -> Result<(), EngineError> {
        require!(!self.scope.is_empty(), "each of 'azure_roles' needs a 'scope'");
        let scope = self.scope_path()?;
        let path = match self.role_id.as_str() {
            "" => {
                let named = filter("roleName", &self.role_name);
                format!("{scope}{AUTHORIZATION}/roleDefinitions?{AUTHORIZATION_VERSION}&{named}")
            }
            id if id.contains('/') => {
                format!("{}?{AUTHORIZATION_VERSION}", resource_path(id).unwrap_or_default())
            }
            id => {
                let base = format!("/subscriptions/{}{AUTHORIZATION}", escape(subscription));
                format!("{base}/roleDefinitions/{}?{AUTHORIZATION_VERSION}", escape(id))
            }
        };
        let definition = match self.role_id.is_empty() {
            true => only(client.arm().list(&path).await?, "role_name")?,
            false => client.arm().get(&path).await?,
        };
        self.role_id = text(&definition, "id")?.to_owned();
        self.role_name = text(&definition["properties"], "roleName")?.to_owned();
        Ok(())
    }

    pub(crate) fn scope_path(&self) -> Result<String, EngineError> {
        resource_path(&self.scope).ok_or_else(|| EngineError::invalid("'scope' is malformed"))
    }
}

impl Group {
    async fn resolve(&mut self, client: &Client) -> Result<(), EngineError> {
        let group = match self.object_id.as_str() {
            "" => {
                only(client.find("groups", "displayName", &self.group_name).await?, "group_name")?
            }
            id => client.graph().get(&format!("/groups/{}", escape(id))).await?,
        };
        self.object_id = text(&group, "id")?.to_owned();
        self.group_name = text(&group, "displayName")?.to_owned();
        Ok(())
    }
}

impl Setting for AzureRoles {
    type Input = Value;

    fn update(&mut self, input: Value) -> Result<(), EngineError> {
        parse_list(input, "azure_roles", "role_name, role_id and scope").map(|list| self.0 = list)
    }
}

impl Setting for Groups {
    type Input = Value;

    fn update(&mut self, input: Value) -> Result<(), EngineError> {
        parse_list(input, "azure_groups", "group_name and object_id").map(|list| self.0 = list)
    }
}

/// Most clients send the list as a string that contains JSON.
fn parse_list<T: DeserializeOwned>(
    input: Value,
    field: &str,
    keys: &str,
) -> Result<Vec<T>, EngineError> {
    let list = match input.as_str().map(|text| text.trim_start_matches('\u{feff}')) {
        Some("" | "null") => Ok(Vec::new()),
        Some(text) => serde_json::from_str(text),
        None => serde_json::from_value(input),
    };
    let message = format!("'{field}' must be a JSON list of objects with the keys {keys}");
    list.map_err(|_| EngineError::invalid(message))
}

fn only(mut found: Vec<Value>, field: &str) -> Result<Value, EngineError> {
    require!(found.len() == 1, "'{field}' has {} matches; correct it or use an ID", found.len());
    Ok(found.swap_remove(0))
}

const AUDIENCES: [&str; 4] = [
    "AzureADMyOrg",
    "AzureADMultipleOrgs",
    "AzureADandPersonalMicrosoftAccount",
    "PersonalMicrosoftAccount",
];
