//! The `azure` secrets engine.
//!
//! ```text
//! config  roles/NAME  wal/ID
//! ```

use bytes::Bytes;
use conclave_azure::import::{self, Application};
use serde_json::json;

use crate::grants::Lease;
use crate::providers::{LogEntry, OUTDATED, each_log_entry, required, with_root_settings};
use crate::{Fields, Kind, Mount, Result, Rule};

pub(super) const KIND: Kind = Kind::new(import).with_lease(lease);

fn import(mount: &Mount) -> Result {
    write_config(mount, &[Rule::NonZero(&["subscription_id"])])?;
    mount.source.each("roles/", |name, fields| role(mount, name, fields))?;
    each_log_entry(&mount.source, |entry| {
        let abandoned = abandoned(entry)?;
        mount.store(move |cx| import::delete_abandoned(cx, &abandoned))
    })
}

/// Writes the configuration of the engine or the auth method, whose own fields are in `rules`.
///
/// During a root rotation Vault has two secrets, and may already have removed the old one in Azure.
pub(crate) fn write_config(mount: &Mount, rules: &[Rule]) -> Result {
    mount.source.one("config", |config| {
        let mut body = with_root_settings(config, config.body(&[CONFIG, rules].concat())?)?;
        body["client_secret"] = config.text(config.either(&SECRETS))?.into();
        mount.write("config", &body)?;
        if config.is_set("new_client_secret") {
            mount.source.note(UNFINISHED_ROTATION);
        }
        Ok(())
    })
}

fn role(mount: &Mount, name: &str, role: &Fields) -> Result {
    let (mut body, managed_id) = (role.body(ROLE)?, role.text("managed_application_object_id")?);
    let managed = application(role, managed_id)?;
    let persists = role.flag("persist_app")? && body["application_object_id"] == managed.object_id;
    if persists {
        body["application_object_id"] = json!("");
    }
    let persistent = persists.then_some(managed);
    let path = format!("roles/{}", name.to_lowercase());
    mount.store_object(&path, &body, move |cx| import::role(cx, persistent.as_ref()))
}

fn lease(mount: &Mount, lease: &Lease<'_>) -> Result<Bytes> {
    let object_id = required(lease.internal, "app_object_id")?;
    let private = match lease.internal.text("secret_type")?.as_str() {
        "service_principal" => {
            let application = application(lease.internal, object_id)?;
            mount.store(move |cx| import::application_lease(cx, &application))
        }
        "static_service_principal" => {
            let key_id = required(lease.internal, "key_id")?;
            mount.store(move |cx| import::password_lease(cx, &object_id, &key_id))
        }
        _ => Err(lease.internal.malformed("secret_type")),
    };
    private.map(Bytes::from)
}

/// A role with a persistent application has the same fields as a lease.
fn application(owner: &Fields, object_id: String) -> Result<Application> {
    let mut application = Application::default();
    application.object_id = object_id;
    application.principal_id = owner.text("sp_object_id")?;
    application.assignments = owner.get("role_assignment_ids")?;
    application.groups = owner.get("group_membership_ids")?;
    application.permanently_delete = owner.flag("permanently_delete")?;
    Ok(application)
}

fn abandoned(entry: &LogEntry) -> Result<Application> {
    let mut application = Application::default();
    match entry.kind.as_str() {
        "appCreate" => {
            application.object_id = required(&entry.data, "AppObjID")?;
            application.permanently_delete = true;
        }
        "appRoleAssign" => {
            let ids: Vec<String> = entry.data.get("AssignmentIDs")?;
            for (id, role) in ids.iter().zip(entry.data.objects("AzureRoles")?) {
                role.ignore_all();
                application.assignments.push(format!("{}/{ASSIGNMENTS}/{id}", role.text("scope")?));
            }
        }
        ROOT_ROTATION => return Err(OUTDATED),
        _ => return Err(entry.unknown()),
    }
    Ok(application)
}

/// The kind of log entry for a root rotation. It has no data: the new secret is in `config`.
pub(crate) const ROOT_ROTATION: &str = "rotateRootCreds";

const CONFIG: &[Rule] = &[
    Rule::NonZero(&["tenant_id", "client_id", "environment"]),
    Rule::Nanoseconds(&["root_password_ttl"]),
    Rule::Ignored(&[
        "client_secret_key_id",
        "new_client_secret_created",
        "new_client_secret_expiration_date",
        "new_client_secret_key_id",
        "root_password_expiration_date",
        "use_microsoft_graph_api",
    ]),
];

const SECRETS: [&str; 2] = ["new_client_secret", "client_secret"];

const ROLE: &[Rule] = &[
    Rule::NonZero(&[
        "azure_roles",
        "azure_groups",
        "application_object_id",
        "persist_app",
        "permanently_delete",
        "sign_in_audience",
        "tags",
        "metadata",
    ]),
    Rule::Nanoseconds(&["ttl", "max_ttl", "explicit_max_ttl"]),
    Rule::Ignored(&["application_id"]),
];

const ASSIGNMENTS: &str = "providers/Microsoft.Authorization/roleAssignments";

const UNFINISHED_ROTATION: &str = "imported with the new client secret of an unfinished root \
                                   rotation; delete the application's previous secret in Entra ID";
