//! The Azure resource that a token was issued to.
//!
//! Several machines can share a user-assigned identity. If callers could name the resource, one
//! machine could borrow another's location. So the token's claims decide, and the login's fields
//! must agree with them.

use conclave_cloud::{Error, text};
use conclave_mount::EngineError;
use conclave_mount::pattern::matches_glob;
use conclave_provider::require;
use serde_json::Value;

use super::login::LoginRequest;
use super::settings::Role;
use crate::client::{Client, items, resource_path};

/// `/subscriptions/<subscription>/resourceGroups/<group>/providers/<namespace>/<type>/<name>`.
#[derive(Default)]
pub(crate) struct Resource {
    id: String,
    /// What Resource Manager returned for it.
    description: Value,
}

impl Resource {
    pub(crate) fn of_token(claims: &Value) -> Self {
        let id = text(claims, "xms_az_rid").or_else(|_| text(claims, "xms_mirid"));
        Self::new(id.unwrap_or_default())
    }

    /// Reads the resource, and checks that it still has the identity.
    pub(crate) async fn look_up(
        mut self,
        client: &Client,
        principal: &str,
        login: &LoginRequest,
    ) -> Result<Self, EngineError> {
        if self.id.is_empty() {
            self = Self::find_identity(client, principal, login).await?;
        }
        self.describe(client, principal).await?;
        // Tokens of some services name only the identity. The caller may then name the service,
        // if no constraint of a role can tell the two apart.
        if let Some(id) = given(&login.resource_id).filter(|_| self.is("userAssignedIdentities")) {
            let mut service = Self::new(id);
            let is_beside = [1, 3].map(|n| service.part(n).eq_ignore_ascii_case(self.part(n)));
            require!(
                is_beside == [true; 2],
                "'resource_id' is not in the identity's resource group"
            );
            service.describe(client, principal).await?;
            let is_alike = service.location() == self.location() && service.scale_set().is_empty();
            require!(is_alike, "'resource_id' does not match the token");
            return Ok(service);
        }
        Ok(self)
    }

    pub(crate) fn check(&self, role: &Role, login: &LoginRequest) -> Result<(), EngineError> {
        let stated = [
            given(&login.subscription_id),
            given(&login.resource_group_name),
            given(&login.vm_name).filter(|_| given(&login.vmss_name).is_none()),
            given(&login.vmss_name),
            given(&login.resource_id),
        ];
        for (stated, (field, actual)) in stated.into_iter().zip(self.facts()) {
            let agrees = stated.is_none_or(|stated| stated.eq_ignore_ascii_case(actual));
            require!(agrees, "'{field}' does not match the token");
        }
        for (field, list, actual) in [
            ("bound_subscription_ids", &role.bound_subscription_ids, self.part(1)),
            ("bound_resource_groups", &role.bound_resource_groups, self.part(3)),
            ("bound_locations", &role.bound_locations, &self.location()),
        ] {
            list.admit(field, |bound| bound.replace(' ', "").eq_ignore_ascii_case(actual))?;
        }
        let scale_set = self.scale_set().to_lowercase();
        role.bound_scale_sets.admit("bound_scale_sets", |bound| {
            !scale_set.is_empty() && matches_glob(&bound.to_lowercase(), &scale_set)
        })
    }

    /// By the names of the login's fields.
    pub(crate) fn facts(&self) -> [(&'static str, &str); 5] {
        [
            ("subscription_id", self.part(1)),
            ("resource_group_name", self.part(3)),
            ("vm_name", if self.is("virtualMachines") { self.part(7) } else { "" }),
            ("vmss_name", self.scale_set()),
            ("resource_id", &self.id),
        ]
    }

    fn new(id: &str) -> Self {
        Self { id: id.to_owned(), ..Self::default() }
    }

    /// A federated workload's token names no resource, so its identity is searched for.
    async fn find_identity(
        client: &Client,
        principal: &str,
        login: &LoginRequest,
    ) -> Result<Self, EngineError> {
        let group = given(&login.subscription_id).zip(given(&login.resource_group_name));
        let group = group.and_then(|(subscription, group)| {
            resource_path(&format!("subscriptions/{subscription}/resourceGroups/{group}"))
        });
        let missing = "'subscription_id' and 'resource_group_name' must name the identity's group";
        let group = group.ok_or_else(|| EngineError::invalid(missing))?;
        let identities = client.arm().list(&format!("{group}{IDENTITIES}")).await?;
        let found = identities.iter().find(|found| found["properties"]["principalId"] == principal);
        Ok(Self::new(text(found.ok_or_else(|| EngineError::invalid(missing))?, "id")?))
    }

    async fn describe(&mut self, client: &Client, principal: &str) -> Result<(), EngineError> {
        let path = resource_path(&self.id).filter(|_| !self.part(7).is_empty());
        let path = path.ok_or_else(|| EngineError::invalid("the resource ID is malformed"))?;
        let version = self.api_version(client).await?;
        self.description = client.arm().get(&format!("{path}?api-version={version}")).await?;
        let own = if self.is("userAssignedIdentities") { "properties" } else { "identity" };
        let own = &self.description[own];
        let assigned = own["userAssignedIdentities"].as_object().into_iter().flatten();
        let mut identities = assigned.map(|(_, identity)| identity).chain([own]);
        require!(
            identities.any(|identity| identity["principalId"] == principal),
            "the token's identity is not assigned to the resource"
        );
        Ok(())
    }

    /// Each resource type has its own versions, which its provider lists.
    async fn api_version(&self, client: &Client) -> Result<String, Error> {
        if self.is("virtualMachines") || self.is("virtualMachineScaleSets") {
            return Ok("2023-07-01".to_owned());
        }
        if self.is("userAssignedIdentities") {
            return Ok("2023-01-31".to_owned());
        }
        let path = format!("subscriptions/{}/providers/{}", self.part(1), self.part(5));
        let path = resource_path(&path).unwrap_or_default();
        let provider = client.arm().get(&format!("{path}?api-version=2021-04-01")).await?;
        let newest_stable = (items(&provider["resourceTypes"]).iter())
            .filter(|kind| text(kind, "resourceType").is_ok_and(|kind| self.is(kind)))
            .flat_map(|kind| items(&kind["apiVersions"]))
            .filter_map(Value::as_str)
            .max_by_key(|version| (!version.contains("preview"), *version));
        newest_stable.map(str::to_owned).ok_or_else(|| Error::other("unknown Azure resource type"))
    }

    /// A machine of a flexible scale set is a resource of its own that refers to the set.
    fn scale_set(&self) -> &str {
        let parent = self.description["properties"]["virtualMachineScaleSet"]["id"].as_str();
        match parent.and_then(|id| id.rsplit('/').next()) {
            _ if self.is("virtualMachineScaleSets") => self.part(7),
            Some(name) if self.is("virtualMachines") => name,
            _ => "",
        }
    }

    /// Some services return display names such as `West Europe`.
    fn location(&self) -> String {
        self.description["location"].as_str().unwrap_or_default().replace(' ', "").to_lowercase()
    }

    fn is(&self, kind: &str) -> bool {
        self.part(6).eq_ignore_ascii_case(kind)
    }

    fn part(&self, index: usize) -> &str {
        self.id.split('/').filter(|part| !part.is_empty()).nth(index).unwrap_or_default()
    }
}

fn given(field: &Option<String>) -> Option<&str> {
    field.as_deref().filter(|value| !value.is_empty())
}

const IDENTITIES: &str =
    "/providers/Microsoft.ManagedIdentity/userAssignedIdentities?api-version=2023-01-31";
