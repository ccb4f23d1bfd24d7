//! The mount tables. Vault stores each table as one record, and OpenBao each entry.

use std::rc::Rc;

use conclave_catalog::binding;
use conclave_kernel::mounts::{BuiltIn, MountRecord};
use conclave_mount::EngineError;
use conclave_mount::catalog::PluginType;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::namespaces::Created;
use crate::snapshot::decompress;
use crate::{
    Error, Fields, Kind, Mount, Namespace, Result, Rule, View, auth, engines, lifetimes, plugins,
};

/// An entry of a mount table.
pub(crate) struct Entry {
    pub(crate) namespace_id: String,
    /// The type, without the prefix that built-in mounts have in a namespace.
    pub(crate) kind: String,
    /// Its name in Vault's plugin catalog.
    plugin: String,
    pub(crate) uuid: String,
    /// The path in the namespace, with `auth/` before that of an auth method.
    path: String,
    json: Box<RawValue>,
}

/// Reads every entry. An error is fatal: a mount's records would be taken for a deleted mount's.
pub(crate) fn read_tables(namespaces: &[Created]) -> Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for Created { source, path, .. } in namespaces {
        for (table, prefix) in TABLES {
            let below = source.keys(&format!("{table}/")).map(|name| format!("{table}/{name}"));
            for key in below.chain([table.to_owned()]) {
                let unreadable = |error| {
                    Error::Fatal(format!("cannot read the mount table {path}{key}: {error}"))
                };
                for json in read_table(source, &key).map_err(unreadable)? {
                    entries.push(Entry::parse(prefix, json).map_err(unreadable)?);
                }
            }
        }
    }
    Ok(entries)
}

/// The entries in a record, which is a table or one entry.
pub(super) fn read_table(source: &View, key: &str) -> Result<Vec<Box<RawValue>>> {
    #[derive(Deserialize)]
    struct Table {
        path: Option<String>,
        entries: Option<Vec<Box<RawValue>>>,
    }

    let Some(value) = source.get_raw(key)? else { return Ok(Vec::new()) };
    let json = decompress(&value)?;
    let entries = serde_json::from_slice(&json).and_then(|table: Table| match table.path {
        Some(_) => serde_json::from_slice(&json).map(|entry| vec![entry]),
        None => Ok(table.entries.unwrap_or_default()),
    });
    entries.map_err(|_| Error::failed("the record has an unknown format"))
}

impl Entry {
    fn parse(prefix: &str, json: Box<RawValue>) -> Result<Self> {
        let entry = Fields::parse(json.get().as_bytes(), None)?;
        let mut kind = entry.text("type")?;
        match kind.as_str() {
            "plugin" => kind = entry.object("config")?.text("plugin_name")?,
            "aws-ec2" => kind = "aws".into(),
            _ => {}
        }
        let plugin = kind.clone();
        // An external build of an engine has a name such as `vault-plugin-secrets-kv`.
        let external = ["-plugin-secrets-", "-plugin-auth-"].map(|part| kind.split_once(part));
        let kind = external.into_iter().flatten().next().map_or(&*kind, |(_, kind)| kind);
        let namespace_id = Some(entry.text("namespace_id")?).filter(|id| !id.is_empty());
        Ok(Self {
            namespace_id: namespace_id.unwrap_or_else(|| "root".into()),
            kind: kind.strip_prefix("ns_").unwrap_or(kind).into(),
            plugin,
            uuid: entry.text("uuid")?,
            path: format!("{prefix}{}", entry.text("path")?),
            json,
        })
    }

    fn is_auth(&self) -> bool {
        self.path.starts_with("auth/")
    }
}

/// Creates the mounts. A type that is not built in becomes a plugin's mount.
pub(crate) fn create(
    root: &View,
    namespaces: &[Rc<Namespace>],
    entries: &[Entry],
    runs_plugins: bool,
) -> Result<Vec<Mount>> {
    let mut mounts = Vec::new();
    for entry in entries {
        let Some(namespace) = namespaces.iter().find(|it| it.vault_id == entry.namespace_id) else {
            let path = format!("namespaces/{}/{}", entry.namespace_id, entry.path);
            root.note_at(&path, UNKNOWN_NAMESPACE);
            continue;
        };
        let directory =
            format!("{}/{}/", if entry.is_auth() { "auth" } else { "logical" }, entry.uuid);
        let source = namespace.source.mounted(&directory, &entry.path);
        let fields = || source.parse(entry.json.get().as_bytes());
        let create = || create_one(namespace, &source, entry, &fields()?, runs_plugins);
        match entry.kind.as_str() {
            "system" | "identity" | "cubbyhole" => {
                let path = format!("{}{}", namespace.path, entry.path);
                namespace.target.journal.object(path, || tune_built_in(namespace, entry))?;
            }
            "agent_registry" => source.leave_out("", "Conclave has no agent registry"),
            "token" => {
                source.object("", || tune_token_mount(namespace, &fields()?))?;
            }
            _ => match source.object("", create)? {
                Some(mount) => mounts.push(mount),
                None => drop(source.drop_unread("")),
            },
        }
    }
    Ok(mounts)
}

fn create_one(
    namespace: &Rc<Namespace>,
    source: &View,
    entry: &Entry,
    fields: &Fields,
    runs_plugins: bool,
) -> Result<Mount> {
    if fields.flag("tainted")? {
        return Err(Error::manual(TAINTED));
    }
    let config = fields.object("config")?;
    let mut body = fields.body(ENTRY)?;
    (body["type"], body["config"]) =
        (json!(entry.kind), lifetimes::fit_mount(namespace, config.body(&[LEASE_TTLS])?));
    if entry.is_auth() && config.is_set("token_type") {
        let name = TOKEN_TYPES.get(config.get::<usize>("token_type")?);
        body["config"]["token_type"] = json!(name.ok_or_else(|| config.malformed("token_type"))?);
    }
    let kind = enable(namespace, entry, fields, &body, runs_plugins)?;

    let (path, accessor) = (entry.path.clone(), fields.text("accessor")?);
    let id = hex::decode(entry.uuid.replace('-', "")).unwrap_or_default();
    namespace.transact(move |kernel, tx, _| {
        let keep_identifiers = |mount: &mut MountRecord| {
            if id.len() == mount.id.len() {
                mount.id.clone_from(&id);
            }
            if !accessor.is_empty() {
                mount.accessor.clone_from(&accessor);
            }
        };
        kernel.mounts.at(tx)?.rewrite(tx, |mounts| {
            mounts.iter_mut().filter(|mount| mount.path == path).for_each(keep_identifiers);
        })?;
        Ok(())
    })?;
    // Some settings are stored by accessor. The record must have the others, for lockouts.
    tune(namespace, &entry.path, fields, &config)?;
    let path = entry.path.clone();
    let record = namespace.transact(move |kernel, tx, _| {
        kernel.mounts.at(tx)?.get(&path).cloned().ok_or_else(EngineError::not_found)
    })?;
    namespace.accessors.borrow_mut().insert(record.accessor.clone(), record.accessor.clone());
    Ok(Mount {
        namespace: namespace.clone(),
        source: source.clone(),
        record,
        uuid: entry.uuid.clone(),
        backend_uuid: fields.text("backend_aware_uuid")?,
        options: fields.get("options")?,
        kind,
    })
}

/// Enables a mount with the request `body`, and returns the importer of its records.
fn enable(
    namespace: &Namespace,
    entry: &Entry,
    fields: &Fields,
    body: &Value,
    runs_plugins: bool,
) -> Result<Kind> {
    let (class, built_in) = match entry.is_auth() {
        true => (PluginType::Auth, auth::kind(&entry.kind)),
        false => (PluginType::Secret, engines::kind(&entry.kind)),
    };
    let (name, version) = (&entry.plugin, fields.text("plugin_version")?);
    let is_registered = plugins::is_registered(namespace, class, name, &version)?;
    if let Some(kind) = built_in.filter(|_| !(is_registered && runs_plugins)) {
        let mut body = body.clone();
        // The catalog may have a plugin of the same name.
        body["plugin_version"] = json!(conclave_catalog::BUILT_IN_VERSION);
        return namespace.write(&route(&entry.path), &body).map(|()| kind);
    }
    // The API would start the plugin, so the record is written directly.
    let mut mount = MountRecord {
        path: entry.path.clone(),
        options: fields.get("options")?,
        local: fields.flag("local")?,
        seal_wrap: fields.flag("seal_wrap")?,
        ..MountRecord::make(&namespace.kernel().ports, name, entry.is_auth())
    };
    let version = match is_registered {
        true => version.as_str(),
        false => plugins::await_plugin(namespace, class, name, &version),
    };
    binding::bind(&mut mount, name, version);
    let here = namespace.path.clone();
    namespace.transact(move |kernel, tx, _| {
        conclave_sys_api::import_mount(kernel, tx, &here, mount.clone())
    })?;
    for (name, value) in body["config"].as_object().into_iter().flatten() {
        tune_one(namespace, &entry.path, name, value)?;
    }
    Ok(plugins::KIND)
}

/// Applies or reports each setting of `sys/`, `identity/` or `cubbyhole/` that is not Vault's default.
fn tune_built_in(namespace: &Namespace, entry: &Entry) -> Result {
    let config = Fields::parse(entry.json.get().as_bytes(), None)?.object("config")?;
    let defaults = [json!(0), json!(["Accept"]), json!(["Authorization"]), json!(["Location"])];
    let settings = config.body(&[TUNING, &[LEASE_TTLS]].concat())?;
    let settings = settings.as_object().into_iter().flatten();
    let mut tuned = settings.filter(|(_, value)| !defaults.contains(value));
    tuned.try_for_each(|(name, value)| tune_one(namespace, &entry.path, name, value))
}

fn tune_token_mount(namespace: &Namespace, fields: &Fields) -> Result {
    let accessor = (fields.text("accessor")?, BuiltIn::TOKEN.accessor.to_owned());
    namespace.accessors.borrow_mut().extend([accessor]);
    let config = fields.object("config")?;
    let token_type = TOKEN_TYPES.get(config.get::<usize>("token_type")?).copied();
    if !matches!(token_type, Some("default" | "default-service")) {
        namespace.source.note("the mount's token_type is not imported; set it in token roles");
    }
    let ttls = lifetimes::fit_mount(namespace, config.body(&[LEASE_TTLS])?);
    namespace.has_token_max_ttl.set(ttls["max_lease_ttl"].as_u64() > Some(0));
    if ttls != json!({}) {
        namespace.write(&format!("{}/tune", route(BuiltIn::TOKEN.path)), &ttls)?;
    }
    fields.body(ENTRY)?;
    if fields.text("description")? == BuiltIn::TOKEN.record().description {
        return tune(namespace, BuiltIn::TOKEN.path, &Fields::parse(b"{}", None)?, &config);
    }
    tune(namespace, BuiltIn::TOKEN.path, fields, &config)
}

/// Sends each setting separately, so that a refused one costs neither the mount nor the others.
fn tune(namespace: &Namespace, path: &str, entry: &Fields, config: &Fields) -> Result {
    let mut settings = config.body(TUNING)?;
    if entry.is_set("description") {
        settings["description"] = entry.get("description")?;
    }
    if config.is_set("user_lockout_config") {
        settings["user_lockout_config"] = config.object("user_lockout_config")?.body(LOCKOUT)?;
    }
    for (name, value) in settings.as_object().into_iter().flatten() {
        tune_one(namespace, path, name, value)?;
    }
    Ok(())
}

fn tune_one(namespace: &Namespace, path: &str, name: &str, value: &Value) -> Result {
    match namespace.write(&format!("{}/tune", route(path)), &json!({name: value})) {
        Err(Error::Failed(why)) => {
            namespace.source.note(&format!("imported without {name}: {why}"))
        }
        outcome => outcome?,
    }
    Ok(())
}

/// This setting names an OIDC key, so it follows the import of the identity store.
pub(crate) fn set_identity_token_keys(mounts: &[Mount], entries: &[Entry]) -> Result {
    for entry in entries {
        let config = Fields::parse(entry.json.get().as_bytes(), None)?.object("config");
        let Ok(Some(key)) = config.and_then(|config| config.optional(IDENTITY_TOKEN_KEY)) else {
            continue;
        };
        if let Some(mount) = mounts.iter().find(|mount| mount.uuid == entry.uuid) {
            let tune = || tune_one(&mount.namespace, &entry.path, IDENTITY_TOKEN_KEY, &key);
            mount.source.object("", tune)?;
        }
    }
    Ok(())
}

/// The route that manages the mount at `path`.
fn route(path: &str) -> String {
    let table = if path.starts_with("auth/") { "sys" } else { "sys/mounts" };
    format!("{table}/{}", path.trim_end_matches('/'))
}

/// Each table with the prefix of its entries' paths.
const TABLES: [(&str, &str); 4] = [
    ("core/mounts", ""),
    ("core/local-mounts", ""),
    ("core/auth", "auth/"),
    ("core/local-auth", "auth/"),
];

const ENTRY: &[Rule] = &[
    Rule::NonZero(&["options", "local", "seal_wrap"]),
    Rule::Ignored(&["table", "path", "type", "uuid", "backend_aware_uuid", "namespace_id"]),
    // It stays set after a move. `tainted` marks a change that is still in progress.
    Rule::Ignored(&["mount_state"]),
    // The catalog decides what runs.
    Rule::Ignored(&["plugin_version", "running_plugin_version", "running_sha256", "version"]),
];
const LEASE_TTLS: Rule = Rule::Nanoseconds(&["default_lease_ttl", "max_lease_ttl"]);
const TUNING: &[Rule] = &[
    Rule::NonZero(&[
        "allowed_managed_keys",
        "allowed_response_headers",
        "audit_non_hmac_request_keys",
        "audit_non_hmac_response_keys",
        "delegated_auth_accessors",
        "force_no_cache",
        "listing_visibility",
        "passthrough_request_headers",
        "trim_request_trailing_slashes",
    ]),
    Rule::Ignored(&["plugin_name", IDENTITY_TOKEN_KEY]),
];
const LOCKOUT: &[Rule] = &[
    Rule::NonZero(&["lockout_threshold", "disable_lockout -> lockout_disable"]),
    Rule::Nanoseconds(&[
        "lockout_duration",
        "lockout_counter_reset -> lockout_counter_reset_duration",
    ]),
];
const IDENTITY_TOKEN_KEY: &str = "identity_token_key";
/// By Vault's number.
const TOKEN_TYPES: [&str; 5] = ["default", "service", "batch", "default-service", "default-batch"];

const TAINTED: &str = "not imported, because the mount was being disabled or moved; if you need it, \
                       save a snapshot after that has finished";
const UNKNOWN_NAMESPACE: &str = "not imported, because its namespace was not; copy the namespaces of \
                                 Vault Enterprise with `conclave migrate`";
