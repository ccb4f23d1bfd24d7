//! Creates and tunes secrets engines and auth methods.

use std::cell::RefCell;

use serde_json::Value;

use crate::catalog::{self, Contents};
use crate::pass::{Outcome, Pass};
use crate::{Error, Status, fields};

/// A mount whose contents can be copied.
pub(crate) struct Mount {
    /// The API path, with its namespace and a trailing slash.
    pub(crate) path: String,
    pub(crate) contents: Contents,
    pub(crate) kv_version: Option<u8>,
    pub(crate) is_new: bool,
}

pub(crate) async fn copy(pass: &Pass<'_>, namespace: &str) -> Result<Vec<Mount>, Error> {
    let mut mounts = Vec::new();
    for (table, prefix, contents_of) in [
        ("sys/auth", "auth/", catalog::auth_method as fn(&str) -> Option<Contents>),
        ("sys/mounts", "", catalog::engine),
    ] {
        let (table, base) = (format!("{namespace}{table}"), format!("{namespace}{prefix}"));
        let copied = copy_table(pass, &table, &base, contents_of).await;
        mounts.extend(pass.tolerate(&table, copied)?.into_iter().flatten());
    }
    mounts.sort_by(|left, right| left.path.cmp(&right.path));
    Ok(mounts)
}

async fn copy_table(
    pass: &Pass<'_>,
    table: &str,
    base: &str,
    contents_of: fn(&str) -> Option<Contents>,
) -> Result<Vec<Mount>, Error> {
    let sources = pass.source.object(table).await?.unwrap_or_default();
    let targets = pass.target.object(table).await?.unwrap_or_default();
    for (name, _) in fields::entries(&targets).filter(|(name, _)| sources[*name].is_null()) {
        pass.note_extra(&format!("{base}{name}"));
    }
    let paths = fields::entries(&sources)
        .filter(|(_, source)| !BUILT_IN.contains(&kind(source)))
        .map(|(name, _)| format!("{base}{name}"));
    let mounts = RefCell::new(Vec::new());
    pass.each(paths, async |path| {
        let name = &path[base.len()..];
        let (source, existing) = (&sources[name], targets.get(name));
        let Some(contents) = contents_of(kind(source)) else {
            let advice = "keep it on the source or replace it";
            let message = format!("the mount type {} cannot be migrated; {advice}", source["type"]);
            return Ok(Outcome::Noted(Status::Manual, message));
        };
        if existing
            .is_some_and(|it| (kind(it), kv_version(it)) != (kind(source), kv_version(source)))
        {
            let message =
                "the target has a mount of another type or KV version; move or disable it";
            return Ok(Outcome::Noted(Status::Conflict, message.into()));
        }
        let route = format!("{table}/{}", name.trim_end_matches('/'));
        let outcome = match existing {
            Some(existing) => tune(pass, &route, source, existing).await?,
            None => create(pass, &route, source).await?,
        };
        let (kv_version, is_new) = (kv_version(source), existing.is_none());
        mounts.borrow_mut().push(Mount { path: path.into(), contents, kv_version, is_new });
        Ok(outcome)
    })
    .await?;

    let targets = pass.target.object(table).await?.unwrap_or_default();
    let mounts = mounts.into_inner();
    for name in mounts.iter().map(|mount| &mount.path[base.len()..]) {
        pass.map_id("accessor", &sources[name], targets.get(name));
    }
    Ok(mounts)
}

async fn create(pass: &Pass<'_>, route: &str, source: &Value) -> Result<Outcome, Error> {
    let mut wanted = fields::pick(source, &["description", "options", "local", "seal_wrap"]);
    wanted["type"] = kind(source).into();
    wanted["config"] = fields::request(&tuning(source), &Value::Null);
    pass.reconcile(route, &wanted, None).await
}

async fn tune(
    pass: &Pass<'_>,
    route: &str,
    source: &Value,
    existing: &Value,
) -> Result<Outcome, Error> {
    let [wanted, existing] = [source, existing].map(|mount| {
        let mut tuning = tuning(mount);
        // Another description alone is no conflict: built-in mounts have their own.
        if pass.options.overwrite {
            tuning["description"] = mount["description"].clone();
        }
        tuning
    });
    // The token mount refuses some settings, even with their current values.
    let differing = fields::entries(&wanted).filter(|(name, value)| existing[*name] != **value);
    let wanted = differing.map(|(name, value)| (name, value.clone())).collect();
    pass.reconcile(&format!("{route}/tune"), &wanted, Some(&existing)).await
}

fn tuning(mount: &Value) -> Value {
    let mut tuning = fields::pick(&mount["config"], TUNING);
    // OpenBao reports this for the token mounts of namespaces.
    if tuning["token_type"] == "default" {
        tuning["token_type"] = "default-service".into();
    }
    // Lockout settings are read as `user_lockout_*` and written as `lockout_*`.
    if let Some(lockout) = mount["config"]["user_lockout_config"].as_object() {
        let set = lockout.iter().filter(|(_, value)| !fields::is_unset(value));
        tuning["user_lockout_config"] =
            set.map(|(name, value)| (name.trim_start_matches("user_"), value.clone())).collect();
    }
    tuning
}

fn kind(mount: &Value) -> &str {
    match fields::text(mount, "type").trim_start_matches("ns_") {
        "generic" => "kv",
        "openldap" => "ldap",
        kind => kind,
    }
}

fn kv_version(mount: &Value) -> Option<u8> {
    (kind(mount) == "kv").then(|| if mount["options"]["version"] == "2" { 2 } else { 1 })
}

const BUILT_IN: &[&str] = &["system", "identity", "cubbyhole", "agent_registry"];
const TUNING: &[&str] = &[
    "default_lease_ttl",
    "max_lease_ttl",
    "listing_visibility",
    "token_type",
    "audit_non_hmac_request_keys",
    "audit_non_hmac_response_keys",
    "passthrough_request_headers",
    "allowed_response_headers",
];
