//! What the records of the database, LDAP, Kubernetes and cloud mounts have in common.
//!
//! Before Vault changes another system, it writes an entry below `wal/`, its write-ahead log. An
//! entry that is still there belongs to a change that failed or was interrupted. It becomes a job.

#![cfg_attr(
    not(all(feature = "aws", feature = "azure", feature = "database", feature = "gcp")),
    allow(dead_code, reason = "each type of mount uses only a part")
)]

use std::collections::BTreeMap;

use conclave_provider::ImportedPassword;
use serde_json::{Value, json};

use crate::grants::Login;
use crate::{Error, Fields, Mount, Result, Rule, View};

/// The passwords of unfinished rotations by name, each with the time at which it was logged.
#[derive(Default)]
pub(crate) struct PendingPasswords(BTreeMap<String, (u64, String)>);

/// An entry of the write-ahead log.
pub(crate) struct LogEntry {
    pub(crate) kind: String,
    pub(crate) data: Fields,
    created: u64,
}

/// Imports each entry of a mount's write-ahead log as one object.
pub(crate) fn each_log_entry(source: &View, mut import: impl FnMut(&LogEntry) -> Result) -> Result {
    source.each("wal/", |_, entry| {
        let data = entry.object("data")?;
        data.ignore_all();
        import(&LogEntry { kind: entry.text("type")?, data, created: entry.get("created_at")? })
    })
}

/// Adds a configuration's settings for root rotation and identity tokens to its request.
pub(crate) fn with_root_settings(config: &Fields, mut body: Value) -> Result<Value> {
    for name in ["rotation_schedule", "disable_automated_rotation", "identity_token_audience"] {
        if config.is_set(name) {
            body[name] = config.get(name)?;
        }
    }
    for name in ["rotation_period", "rotation_window", "identity_token_ttl"] {
        // Depending on Vault's version, it is in seconds or in nanoseconds.
        match config.get::<i64>(name)? {
            0 => {}
            seconds @ ..NANOSECONDS => body[name] = json!(seconds),
            nanoseconds => body[name] = json!(nanoseconds / NANOSECONDS),
        }
    }
    Ok(body)
}

/// Writes the configuration in the record `key` to the same path. Returns false if there is one, and
/// it was not imported.
pub(crate) fn write_config(mount: &Mount, key: &str, rules: &[Rule]) -> Result<bool> {
    let mut is_complete = !mount.source.contains(key);
    mount.source.one(key, |config| {
        mount.write(key, &with_root_settings(config, config.body(rules)?)?)?;
        is_complete = true;
        Ok(())
    })?;
    Ok(is_complete)
}

/// Adds the selection of token metadata in `config.KIND_auth_metadata_handler` as `KIND_metadata`.
pub(crate) fn add_metadata_selection(config: &Fields, kind: &str, body: &mut Value) -> Result {
    let handler = config.object(&format!("{kind}_auth_metadata_handler"))?;
    if let Some(selection) = handler.optional("auth_metadata")? {
        body[format!("{kind}_metadata")] = selection;
    }
    Ok(())
}

/// The password and the rotation times of a static role's `static_account`.
pub(crate) fn static_password(account: &Fields, pending: String) -> Result<ImportedPassword> {
    let mut password = ImportedPassword::default();
    password.current = account.text("password")?;
    password.previous = account.text("last_password")?;
    password.pending = pending;
    password.rotated_ms = account.time_ms("last_vault_rotation")?;
    password.due_ms = account.time_ms("next_vault_rotation")?;
    Ok(password)
}

/// A string that a record must have.
pub(crate) fn required(fields: &Fields, name: &str) -> Result<String> {
    Some(fields.text(name)?).filter(|text| !text.is_empty()).ok_or_else(|| fields.malformed(name))
}

/// Puts the role that a login has under `field` into the token's metadata, where renewals read it.
pub(crate) fn name_role(login: &mut Login<'_>, field: &str) -> Result {
    if !login.metadata.contains_key("role") {
        login.metadata.insert("role".into(), required(login.internal, field)?);
    }
    Ok(())
}

impl PendingPasswords {
    /// Keeps the latest password for `name`. Returns whether there was another one.
    pub(crate) fn add(&mut self, name: String, entry: &LogEntry, password: String) -> bool {
        let has_other = self.0.contains_key(&name);
        let latest = self.0.entry(name).or_default();
        if entry.created >= latest.0 {
            *latest = (entry.created, password);
        }
        has_other
    }

    /// Adds the rotation of a static role, unless the role has been rotated or replaced since.
    pub(crate) fn add_static(&mut self, source: &View, entry: &LogEntry) -> Result {
        let name = required(&entry.data, "role_name")?;
        let role = source.peek(&format!("static-role/{name}"))?.ok_or(OUTDATED)?;
        let account = role.object("static_account")?;
        let logged_ms = entry.data.time_ms("last_vault_rotation")?;
        // Without that time, the entry is from a failed attempt to create the role.
        if logged_ms == 0
            || logged_ms < account.time_ms("last_vault_rotation")?
            || entry.data.text("username")? != account.text("username")?
        {
            return Err(OUTDATED);
        }
        let key = String::from_utf8_lossy(&entry.data.bytes("new_private_key")?).into_owned();
        self.add(name, entry, if key.is_empty() { entry.data.text("new_password")? } else { key });
        Ok(())
    }

    /// The pending password for `name`, or an empty string.
    pub(crate) fn take(&mut self, name: &str) -> String {
        self.0.remove(name).unwrap_or_default().1
    }
}

impl LogEntry {
    /// The error for an entry of an unknown kind.
    pub(crate) fn unknown(&self) -> Error {
        Error::manual(format!(
            "not imported, because the import does not know write-ahead log entries of type {:?}; \
             let Vault finish the change, and take another snapshot",
            self.kind
        ))
    }
}

/// For a log entry whose change has finished, or concerns something that no longer exists.
pub(crate) const OUTDATED: Error = Error::Discarded("outdated write-ahead log entries");

/// In one second.
const NANOSECONDS: i64 = 1_000_000_000;

#[cfg(test)]
mod tests;
