//! What a lease or a persistent role owns in Azure. The record is committed before any of it exists.

use std::collections::BTreeSet;
use std::time::Duration;

use conclave_cloud::{Error, text};
use conclave_mount::repair::{Fate, LostRow};
use conclave_mount::{Context, EngineError};
use conclave_provider::make_uuid;
use conclave_provider::rotation::PATIENCE;
use http::Method;
use prost::Message;
use serde_json::{Value, json};

use super::EngineConfig;
use super::import::Application;
use super::roles::{AzureRole, Role};
use crate::access::connect;
use crate::client::{Client, resource_path};

/// An application with its permissions, or only a password of another application.
#[derive(Message)]
pub(crate) struct Grant {
    /// The display name of the application and of the password.
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    /// The application's object ID, once it is known.
    #[prost(string, tag = "2")]
    pub(crate) application: String,
    /// Set if the grant owns the application.
    #[prost(message, optional, tag = "3")]
    template: Option<Template>,
    #[prost(message, repeated, tag = "4")]
    permissions: Vec<Permission>,
    #[prost(bool, tag = "5")]
    pub(crate) is_revoked: bool,
    /// Whether the first of the two deletions is done.
    #[prost(bool, tag = "6")]
    is_deleted: bool,
    /// The object IDs that a deletion has found and must purge.
    #[prost(string, repeated, tag = "7")]
    purged: Vec<String>,
    /// The ID of an imported password, which does not have the grant's name.
    #[prost(string, tag = "8")]
    password_id: String,
}

#[derive(Message)]
struct Template {
    /// The application's properties, in JSON.
    #[prost(string, tag = "1")]
    properties: String,
    #[prost(bool, tag = "2")]
    permanently_delete: bool,
}

/// A role assignment, or a group membership if it has no `assignment`.
#[derive(Message)]
struct Permission {
    /// The ID of the role definition or group.
    #[prost(string, tag = "1")]
    target: String,
    /// The assignment's path and query in Resource Manager.
    #[prost(string, tag = "2")]
    assignment: String,
    /// Whether the role no longer has it.
    #[prost(bool, tag = "3")]
    is_stale: bool,
}

/// The job, which has the name of the grant's row.
pub(crate) async fn reconcile(mut cx: Context<'_>) -> Result<(), EngineError> {
    let Some(mut grant) = cx.load::<Grant>(&cx.request.path)? else { return Ok(()) };
    if grant.is_revoked {
        return grant.revoke(&mut cx).await;
    }
    grant.provision(&connect::<EngineConfig>(&mut cx).await?).await?;
    cx.store(&grant.row(), &grant)
}

/// The hook for a lost grant. Its lease or role has the finding, and needs the row for a revocation.
pub(crate) fn adopt(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<(), EngineError> {
    lost.ignore();
    let Some(grant) = lost.decode::<Grant>()? else { return Ok(()) };
    if lost.fate != Fate::Absent || cx.storage().contains(lost.path)? {
        return Ok(());
    }
    if grant.is_revoked {
        cx.schedule(lost.path, Duration::ZERO)?;
    }
    cx.store(lost.path, &grant)
}

impl Grant {
    pub(crate) fn new(cx: &Context<'_>) -> Self {
        Self { name: format!("conclave-{}", make_uuid(cx)), ..Self::default() }
    }

    /// Owns an imported application. `roles` are what its assignments assign, if that is known.
    pub(super) fn of_application(
        cx: &Context<'_>,
        application: &Application,
        roles: &[AzureRole],
    ) -> Result<Self, EngineError> {
        let Application { object_id, principal_id, assignments, groups, .. } = application;
        let mut grant = Self::of_password(cx, object_id, "");
        let permanently_delete = application.permanently_delete;
        grant.template = Some(Template { permanently_delete, ..Template::default() });
        grant.purged.extend(Some(principal_id.clone()).filter(|id| !id.is_empty()));
        for (index, id) in assignments.iter().enumerate() {
            let path = resource_path(id).filter(|path| path.contains("/roleAssignments/"));
            let path =
                path.ok_or_else(|| EngineError::invalid("a role assignment is malformed"))?;
            let target = roles.get(index).map(|role| role.role_id.clone()).unwrap_or_default();
            let assignment = format!("{path}?{AUTHORIZATION_VERSION}");
            grant.permissions.push(Permission { target, assignment, is_stale: false });
        }
        groups.iter().for_each(|group| grant.keep(group, "", String::new()));
        Ok(grant)
    }

    /// Owns an imported password. The name is the same in every attempt of the request.
    pub(super) fn of_password(cx: &Context<'_>, application: &str, password_id: &str) -> Self {
        Self {
            name: format!("imported-{:032x}", u128::from_be_bytes(cx.request.unique)),
            application: application.to_owned(),
            password_id: password_id.to_owned(),
            ..Self::default()
        }
    }

    pub(crate) fn row(&self) -> String {
        format!("grants/{}", self.name)
    }

    /// The private data of its lease, once the application is known.
    pub(super) fn lease_data(&self) -> String {
        format!("{} {}", self.row(), self.application)
    }

    /// Plans an application with exactly the role's permissions.
    pub(crate) fn assign(&mut self, cx: &Context<'_>, role: &Role) -> Result<(), EngineError> {
        let audience = Some(&*role.sign_in_audience).filter(|audience| !audience.is_empty());
        let audience = audience.unwrap_or("AzureADMyOrg");
        let properties =
            json!({"displayName": self.name, "signInAudience": audience, "tags": role.tags});
        let permanently_delete = role.permanently_delete;
        self.template = Some(Template { properties: properties.to_string(), permanently_delete });
        self.permissions.iter_mut().for_each(|permission| permission.is_stale = true);
        for azure_role in &role.azure_roles.0 {
            let prefix = format!("{}{AUTHORIZATION}/roleAssignments/", azure_role.scope_path()?);
            let assignment = format!("{prefix}{}?{AUTHORIZATION_VERSION}", make_uuid(cx));
            self.keep(&azure_role.role_id, &prefix, assignment);
        }
        for group in &role.azure_groups.0 {
            self.keep(&group.object_id, "", String::new());
        }
        Ok(())
    }

    /// Creates whatever is missing, and returns the application's client ID.
    pub(crate) async fn provision(&mut self, client: &Client) -> Result<String, Error> {
        let graph = client.graph();
        let known = match self.application.as_str() {
            "" => client.find("applications", "displayName", &self.name).await?.pop(),
            id => {
                // A persistent application may be only seconds old.
                let path = format!("/applications/{id}");
                Some(client.cloud.retry(PATIENCE, Error::is_not_found, || graph.get(&path)).await?)
            }
        };
        let Some(template) = &self.template else {
            return Ok(text(&known.unwrap_or_default(), "appId")?.to_owned());
        };
        let properties: Value = template.properties.parse().unwrap_or_default();
        let application = match known {
            Some(known) => {
                let path = format!("/applications/{}", text(&known, "id")?);
                graph.change(Method::PATCH, &path, &properties).await.map(|_| known)?
            }
            None => graph.change(Method::POST, "/applications", &properties).await?,
        };
        self.application = text(&application, "id")?.to_owned();
        let app_id = text(&application, "appId")?;
        let principal = match client.find("servicePrincipals", "appId", app_id).await?.pop() {
            Some(principal) => principal,
            None => client.create_principal(app_id).await?,
        };
        for permission in &self.permissions {
            permission.apply(client, text(&principal, "id")?).await?;
        }
        self.permissions.retain(|permission| !permission.is_stale);
        Ok(app_id.to_owned())
    }

    /// Deletes everything now and again later, because Graph may not show a new object yet.
    pub(crate) async fn revoke(mut self, cx: &mut Context<'_>) -> Result<(), EngineError> {
        self.delete(&connect::<EngineConfig>(cx).await?).await?;
        if self.is_deleted {
            return cx.delete(&self.row());
        }
        cx.schedule(&self.row(), REPLICATION_TIME_MAX)?;
        cx.store(&self.row(), &Self { is_revoked: true, is_deleted: true, ..self })
    }

    async fn delete(&mut self, client: &Client) -> Result<(), Error> {
        let Some(template) = &self.template else {
            let (property, value) = match self.password_id.as_str() {
                "" => ("displayName", self.name.as_str()),
                id => ("keyId", id),
            };
            return client.remove_passwords(&self.application, property, value).await;
        };
        let purges = template.permanently_delete;
        let mut applications = self.find(client, "applications").await?;
        applications.extend(Some(self.application.clone()).filter(|id| !id.is_empty()));
        if purges {
            // A deleted principal counts towards the quota even if its application is purged.
            for id in self.find(client, "servicePrincipals").await? {
                client.graph().delete(&format!("/servicePrincipals/{id}")).await?;
                self.purged.push(id);
            }
        }
        for id in &applications {
            // This also deletes the service principal and its group memberships.
            client.graph().delete(&format!("/applications/{id}")).await?;
        }
        for Permission { assignment, .. } in &self.permissions {
            if !assignment.is_empty() {
                client.arm().delete(assignment).await?;
            }
        }
        if purges { self.purge(client, applications).await } else { Ok(()) }
    }

    /// The IDs are kept for the second deletion, because Graph may not show a deleted object yet.
    async fn purge(&mut self, client: &Client, mut ids: BTreeSet<String>) -> Result<(), Error> {
        for kind in ["servicePrincipal", "application"] {
            // This finds what was deleted by hand or before a crash, if the mount may list it.
            match self.find(client, &format!("directory/deletedItems/microsoft.graph.{kind}")).await
            {
                Err(Error { status: 403, .. }) => {}
                found => ids.extend(found?),
            }
        }
        ids.extend(self.purged.drain(..));
        self.purged.extend(ids);
        for id in &self.purged {
            client.graph().delete(&format!("/directory/deletedItems/{id}")).await?;
        }
        Ok(())
    }

    /// The IDs of the collection's objects that have the grant's name.
    async fn find(&self, client: &Client, collection: &str) -> Result<BTreeSet<String>, Error> {
        let found = client.find(collection, "displayName", &self.name).await?;
        Ok(found.iter().filter_map(|object| object["id"].as_str()).map(str::to_owned).collect())
    }

    fn keep(&mut self, target: &str, prefix: &str, assignment: String) {
        let mut permissions = self.permissions.iter_mut();
        match permissions.find(|old| old.target == target && old.assignment.starts_with(prefix)) {
            Some(old) => old.is_stale = false,
            None => self.permissions.push(Permission {
                target: target.into(),
                assignment,
                is_stale: false,
            }),
        }
    }
}

impl Permission {
    async fn apply(&self, client: &Client, principal: &str) -> Result<(), Error> {
        let (graph, members) = (client.graph(), format!("/groups/{}/members", self.target));
        let outcome = match (self.assignment.as_str(), self.is_stale) {
            ("", true) => return graph.delete(&format!("{members}/{principal}/$ref")).await,
            (assignment, true) => return client.arm().delete(assignment).await,
            ("", false) => {
                let member =
                    json!({"@odata.id": graph.url(&format!("/directoryObjects/{principal}"))});
                graph.change(Method::POST, &format!("{members}/$ref"), &member).await
            }
            (assignment, false) => {
                // With the type given, Resource Manager accepts a principal that it cannot see yet.
                let body = json!({"properties": {
                    "roleDefinitionId": self.target,
                    "principalId": principal,
                    "principalType": "ServicePrincipal",
                }});
                client.arm().change(Method::PUT, assignment, &body).await
            }
        };
        match outcome {
            // Graph has no error code for an existing membership.
            Err(error) if !error.message.contains("already exist") => Err(error),
            _ => Ok(()),
        }
    }
}

pub(crate) const AUTHORIZATION: &str = "/providers/Microsoft.Authorization";
pub(crate) const AUTHORIZATION_VERSION: &str = "api-version=2022-04-01";
const REPLICATION_TIME_MAX: Duration = Duration::from_secs(300);
