//! The `database` secrets engine.
//!
//! ```text
//! config/NAME  role/NAME  static-role/NAME  wal/ID
//! ```

use bytes::Bytes;
use conclave_database::import;
use conclave_mount::Operation;
use conclave_provider::Secret;
use serde_json::{Map, Value, json};

use crate::grants::Lease;
use crate::providers::{
    LogEntry, OUTDATED, PendingPasswords, each_log_entry, required, static_password,
    with_root_settings,
};
use crate::{Error, Fields, Kind, Mount, Result, Rule, View};

pub(super) const KIND: Kind = Kind::new(import).with_lease(lease);

fn import(mount: &Mount) -> Result {
    let source = &mount.source;
    let (mut roots, mut statics) = (PendingPasswords::default(), PendingPasswords::default());
    each_log_entry(source, |entry| match entry.kind.as_str() {
        "rotateRootWALKey" => root_rotation(source, entry, &mut roots),
        "staticRotationKey" => statics.add_static(source, entry),
        _ => Err(entry.unknown()),
    })?;
    source.each("config/", |name, config| connection(mount, name, config, roots.take(name)))?;
    source.each("role/", |name, role| {
        let path = format!("roles/{name}");
        source.report_as(&path);
        mount.write(&path, &role_body(role, DYNAMIC_ROLE, &DYNAMIC_STATEMENTS)?)
    })?;
    source.each("static-role/", |name, role| static_role(mount, name, role, statics.take(name)))
}

/// The database has the stored password or the logged one, so the connection gets both.
fn root_rotation(source: &View, entry: &LogEntry, pending: &mut PendingPasswords) -> Result {
    let name = required(&entry.data, "ConnectionName")?;
    let config = source.peek(&format!("config/{name}"))?.ok_or(OUTDATED)?;
    let login = config.object("connection_details")?;
    let (stored, replaced) = (login.text("password")?, entry.data.text("OldPassword")?);
    let is_current = Secret(stored).is_same(&Secret(replaced));
    if !is_current || login.text("username")? != entry.data.text("UserName")? {
        return Err(OUTDATED);
    }
    source.report_as(&format!("config/{name}"));
    if pending.add(name, entry, entry.data.text("NewPassword")?) {
        source.note(SEVERAL_ROTATIONS);
    }
    Ok(())
}

fn connection(mount: &Mount, name: &str, config: &Fields, pending: String) -> Result {
    let mut body: Map<String, Value> = config.get("connection_details")?;
    if let Value::Object(settings) = with_root_settings(config, config.body(CONNECTION)?)? {
        body.extend(settings);
    }
    body.insert("verify_connection".into(), false.into());
    let (path, body) = (format!("config/{name}"), body.into());
    let (plugin, version) = (config.text("plugin_name")?, config.text("plugin_version")?);
    let stored_name = name.to_owned();
    if mount.store(move |cx| import::is_external(cx, &plugin, &version))? {
        let advice = mount
            .store_object(&path, &body, move |cx| import::plugin_connection(cx, &stored_name))?;
        advice.iter().for_each(|advice| mount.source.note(advice));
        report_files(&mount.source, &config.get("connection_details")?);
    } else if mount.request(Operation::Write, &path, &body).is_err()
        && let Some(cause) = mount
            .store_object(&path, &body, move |cx| import::built_in_connection(cx, &stored_name))?
    {
        let journal = &mount.namespace.target.journal;
        let message = format!(
            "stored with its password and leases, but unusable until a write corrects this: {cause}"
        );
        journal.record(&journal.path(), Error::Failed(message))?;
    }
    let (name, verifies) = (name.to_owned(), config.flag("verify_connection")?);
    mount.store(move |cx| import::finish_connection(cx, &name, verifies, &pending))
}

/// A plugin's sandbox hides the files that its settings name.
fn report_files(source: &View, details: &Map<String, Value>) {
    for (name, value) in details.iter().filter(|(name, _)| *name != "password") {
        let text = value.as_str().unwrap_or_default();
        let is_file = ["/", "./", "../"].iter().any(|start| text.starts_with(start))
            || ["=/", "=%2F", "file://"].iter().any(|part| text.contains(part))
            || [".crt", ".key", ".pem"].iter().any(|end| text.ends_with(end));
        if is_file {
            source.note(&format!(
                "{name} names a file; copy it to every node, and add it to `plugin_readable_paths`"
            ));
        }
    }
}

fn static_role(mount: &Mount, name: &str, role: &Fields, pending: String) -> Result {
    let path = format!("static-roles/{name}");
    mount.source.report_as(&path);
    let mut body = role_body(role, STATIC_ROLE, &[("rotation_statements", &["rotation"])])?;
    let account = role.object("static_account")?;
    account.refuse(&["self_managed_password"])?;
    if let (Value::Object(body), Value::Object(more)) = (&mut body, account.body(ACCOUNT)?) {
        body.extend(more);
    }
    let (name, mut password) = (name.to_owned(), static_password(&account, pending)?);
    let private_key = account.bytes("private_key")?;
    if role.is_set("credential_type") && !private_key.is_empty() {
        password.current = String::from_utf8_lossy(&private_key).into_owned();
    }
    let warnings =
        mount.store_object(&path, &body, move |cx| import::static_role(cx, &name, &password))?;
    warnings.iter().for_each(|warning| mount.source.note(warning));
    Ok(())
}

/// `statements` has each request field with its stored names. The older ones hold a single string.
fn role_body(role: &Fields, rules: &[Rule], statements: &[(&str, &[&str])]) -> Result<Value> {
    let mut body = role.body(rules)?;
    match role.get("credential_type")? {
        0_i64 => {}
        1 => body["credential_type"] = json!("rsa_private_key"),
        2 => body["credential_type"] = json!("client_certificate"),
        _ => body["credential_type"] = json!("unknown"),
    }
    // Early versions misspelled the word.
    let stored = role.object(role.either(&["statments", "statements"]))?;
    for (field, names) in statements {
        body[field] = stored.optional(stored.either(names))?.unwrap_or(json!([]));
    }
    // Vault drops these when it reads a role.
    if let Some(Value::Array(revocation)) = body.get_mut("revocation_statements") {
        revocation.retain(|statement| statement != "");
    }
    Ok(body)
}

fn lease(mount: &Mount, lease: &Lease<'_>) -> Result<Bytes> {
    let (role, username) =
        (required(lease.internal, "role")?, required(lease.internal, "username")?);
    let db_name = lease.internal.text("db_name")?;
    let revocation = match lease.internal.get("revocation_statements")? {
        Value::String(statement) => vec![statement],
        _ => lease.internal.get("revocation_statements")?,
    };
    let private = mount.store(move |cx| import::lease(cx, &role, &db_name, &username, &revocation));
    private.map(Bytes::from)
}

const CONNECTION: &[Rule] = &[Rule::NonZero(&[
    "plugin_name",
    "plugin_version",
    "allowed_roles",
    "password_policy",
    "root_credentials_rotate_statements -> root_rotation_statements",
    "skip_static_role_import_rotation",
])];

const DYNAMIC_ROLE: &[Rule] = &[
    Rule::NonZero(&["db_name", "credential_config"]),
    Rule::Nanoseconds(&["default_ttl", "max_ttl"]),
    Rule::Ignored(&["name"]),
];

const DYNAMIC_STATEMENTS: [(&str, &[&str]); 4] = [
    ("creation_statements", &["creation", "creation_statements", "creation_statments"]),
    ("renew_statements", &["renewal", "renew_statements"]),
    ("revocation_statements", &["revocation", "revocation_statements"]),
    ("rollback_statements", &["rollback", "rollback_statements"]),
];

const STATIC_ROLE: &[Rule] = &[
    Rule::NonZero(&["db_name", "credential_config", "skip_import_rotation"]),
    Rule::Ignored(&["name"]),
];

const ACCOUNT: &[Rule] = &[
    Rule::NonZero(&["username", "rotation_schedule"]),
    Rule::Nanoseconds(&["rotation_period", "rotation_window"]),
    Rule::Ignored(&["schedule", "revoke_user_on_delete"]),
];

const SEVERAL_ROTATIONS: &str = "several root rotations are unfinished, and only the latest is \
                                 imported; let Vault reach the database, and take another snapshot";
