//! The `gcp` secrets engine.
//!
//! ```text
//! config  roleset/NAME  static-account/NAME  impersonated-account/NAME  wal/ID
//! ```

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use conclave_gcp::import::{self, Resources};
use serde::de::IgnoredAny;
use serde_json::json;

use crate::grants::Lease;
use crate::providers::{LogEntry, OUTDATED, each_log_entry, required, write_config};
use crate::{Error, Fields, Kind, Mount, Result, Rule};

pub(super) const KIND: Kind = Kind::new(import).with_lease(lease);

fn import(mount: &Mount) -> Result {
    let (source, mut imported) = (&mount.source, BTreeSet::new());
    write_config(mount, "config", CONFIG)?;
    for directory in ["roleset/", "static-account/"] {
        source.each(directory, |name, fields| {
            let path = format!("{directory}{name}");
            account(mount, &path, fields)?;
            imported.insert(path);
            Ok(())
        })?;
    }
    source.each("impersonated-account/", |name, account| {
        let (path, project) = (format!("impersonated-account/{name}"), account.text("Project")?);
        let body = account.body(IMPERSONATED)?;
        mount.store_object(&path, &body, move |cx| import::impersonated_account(cx, &project))
    })?;
    each_log_entry(source, |entry| {
        let path = match entry.data.text("StaticAccount")?.as_str() {
            "" => format!("roleset/{}", entry.data.text("RoleSet")?),
            name => format!("static-account/{name}"),
        };
        let abandoned = abandoned(entry, source.contains(&path))?;
        // Everything in the entry would count as unused.
        if source.contains(&path) && !imported.contains(&path) {
            return Err(Error::manual(WITHOUT_ACCOUNT));
        }
        if entry.data.is_set("RolesRemoved") {
            source.report_as(&path);
            source.note(UNFINISHED_BINDINGS);
        }
        mount.store_with(&path, &json!({}), move |cx| import::remove_abandoned(cx, &abandoned))
    })
}

fn account(mount: &Mount, path: &str, account: &Fields) -> Result {
    let is_roleset = path.starts_with("roleset/");
    let mut resources = match is_roleset {
        true => service_account(&account.object("AccountId")?)?,
        false => service_account(account)?,
    };
    resources.owns_account = is_roleset;
    let bindings: BTreeMap<String, Option<BTreeMap<String, IgnoredAny>>> =
        account.get("Bindings")?;
    for (resource, roles) in bindings {
        resources.bindings.insert(resource, roles.unwrap_or_default().into_keys().collect());
    }
    account.ignore(&["Name", "RawBindings"]);
    let key = account.object("TokenGen")?;
    resources.key_name = key.text("KeyName")?;
    let file = String::from_utf8(key.bytes("B64KeyJSON").unwrap_or_default()).unwrap_or_default();
    let scopes: Vec<String> = key.get("Scopes")?;
    let body = json!({"secret_type": account.text("SecretType")?, "token_scopes": scopes});
    // It is never closed, because the cleanup would take its resources for abandoned ones.
    let warnings = mount
        .store_object_in(None, path, &body, move |cx| import::account(cx, &resources, &file))?;
    warnings.iter().for_each(|warning| mount.source.note(warning));
    Ok(())
}

fn service_account(id: &Fields) -> Result<Resources> {
    let mut resources = Resources::default();
    resources.project = id.text("Project")?;
    resources.email = id.text("EmailOrId")?;
    Ok(resources)
}

/// What the entry's change may have created. `exists` is whether its roleset or account does.
fn abandoned(entry: &LogEntry, exists: bool) -> Result<Resources> {
    let data = &entry.data;
    match entry.kind.as_str() {
        // Vault also logs keys under the kind of an account.
        "account" | "account_key" if data.is_set("ServiceAccountName") => {
            // Without a name, the key was not created yet, or nobody has received it.
            let name =
                Some(data.text("KeyName")?).filter(|name| !name.is_empty()).ok_or(OUTDATED)?;
            let segment = |index| name.split('/').nth(index).unwrap_or_default().to_owned();
            let mut resources = Resources::default();
            (resources.project, resources.email) = (segment(1), segment(3));
            resources.key_name = name;
            Ok(resources)
        }
        "account" => {
            let mut resources = service_account(&data.object("Id")?)?;
            resources.owns_account = true;
            Ok(resources)
        }
        // The existing service account may have had these roles before.
        "iam_policy_diff" if !exists => Err(OUTDATED),
        "iam_policy" | "iam_policy_diff" => {
            let mut resources = service_account(&data.object("AccountId")?)?;
            let roles = data.get(data.either(&["Roles", "RolesAdded"]))?;
            resources.bindings.insert(required(data, "Resource")?, roles);
            Ok(resources)
        }
        _ => Err(entry.unknown()),
    }
}

fn lease(_: &Mount, lease: &Lease<'_>) -> Result<Bytes> {
    Ok(import::key_lease(&required(lease.internal, "key_name")?)?.into())
}

const CONFIG: &[Rule] = &[
    Rule::NonZero(&[
        "CredentialsRaw -> credentials",
        "ServiceAccountEmail -> service_account_email",
    ]),
    Rule::Nanoseconds(&["TTL -> ttl", "MaxTTL -> max_ttl"]),
];

const IMPERSONATED: &[Rule] = &[
    Rule::NonZero(&[
        "EmailOrId -> service_account_email",
        "TokenScopes -> token_scopes",
        "Ttl -> ttl",
    ]),
    Rule::Ignored(&["Name"]),
];

const WITHOUT_ACCOUNT: &str = "not imported, because its roleset or static account was not; delete \
                               the unused service accounts, keys and bindings in Google Cloud";

const UNFINISHED_BINDINGS: &str = "imported during an unfinished change of its bindings; write the \
                                   account again, and check its roles in Google Cloud";
