//! The plugin catalog, and the mounts that a plugin serves. Their records are copied as they are,
//! and no plugin runs.
//!
//! ```text
//! core/plugin-catalog/TYPE/NAME[/VERSION]
//! core/plugin-catalog/pinned/TYPE/NAME
//! ```

use std::path::Path;

use bytes::Bytes;
use conclave_catalog::store;
use conclave_kernel::catalog;
use conclave_mount::catalog::{LATEST, PluginType, Program, build_advice};
use conclave_plugin_mounts::import;
use serde_json::Value;

use crate::grants::{Lease, Login};
use crate::{Error, Fields, Kind, Mount, Namespace, Result};

pub(crate) const KIND: Kind = Kind::new(records).with_lease(lease).with_login(login);

pub(crate) fn import_catalog(root: &Namespace, directory: Option<&Path>) -> Result {
    let source = root.source.mounted("core/plugin-catalog/", "sys/plugins/catalog/");
    for &kind in PluginType::ALL {
        source.each(&format!("{}/", kind.as_str()), |_, entry| {
            let (name, program) = (entry.text("name")?, program(entry)?);
            let advice =
                format!("install {:?} in every node's `plugin_directory`", program.command);
            let file = directory.map(|it| it.join(&program.command)).filter(|it| it.is_file());
            root.transact(move |_, tx, _| store::register(tx, kind, &name, program.clone()))?;
            match file {
                None => source.note(&format!("imported without its file; {advice}")),
                Some(file) if kind != PluginType::Database && has_old_sdk(&file) => source.note(
                    "imported, but it will not start; build it with the SDK of Vault 1.12 or later",
                ),
                Some(_) => {}
            }
            Ok(())
        })?;
        source.each(&format!("pinned/{}/", kind.as_str()), |_, pin| {
            pin.ignore(&["type"]);
            let (name, version) = (pin.text("name")?, pin.text("version")?);
            root.transact(move |_, tx, _| store::pin(tx, kind, &name, &version))
        })?;
    }
    Ok(())
}

/// Whether a program can get its TLS certificate only from Vault's API, judged by its strings.
fn has_old_sdk(file: &Path) -> bool {
    let program = std::fs::read(file).unwrap_or_default();
    let has = |text: &str| memchr::memmem::find(&program, text.as_bytes()).is_some();
    has("error parsing wrapping token") && !has("_PLUGIN_AUTOMTLS_ENABLED")
}

fn program(entry: &Fields) -> Result<Program> {
    if entry.is_set("oci_image") {
        return Err(Error::manual(
            "not imported, because plugins do not run in containers; install and register its program",
        ));
    }
    entry.ignore(&["type", "tier"]);
    let mut program = Program::default();
    (program.command, program.sha256) = (entry.text("command")?, entry.bytes("sha256")?);
    (program.args, program.env) = (entry.get("args")?, entry.get("env")?);
    program.version = entry.text("version")?;
    Ok(program)
}

/// Whether the imported catalog has the program of a mount with this version.
pub(crate) fn is_registered(
    namespace: &Namespace,
    kind: PluginType,
    name: &str,
    version: &str,
) -> Result<bool> {
    let name = name.to_owned();
    let plugin = namespace.transact(move |_, tx, _| catalog::load(tx, kind, &name))?;
    Ok(plugin.resolve(version).is_some())
}

/// Reports a mount whose plugin is not registered, and returns the version that it waits for.
pub(crate) fn await_plugin<'a>(
    namespace: &Namespace,
    kind: PluginType,
    name: &str,
    version: &'a str,
) -> &'a str {
    let version = if version.is_empty() || version.contains("+builtin") { LATEST } else { version };
    let advice = build_advice(kind, name).filter(|_| version == LATEST).unwrap_or_else(|| {
        format!("register the {} plugin {name:?} ({version}), or keep Vault for it", kind.as_str())
    });
    namespace.source.note(&format!("imported, but it needs a plugin: {advice}"));
    version
}

fn records(mount: &Mount) -> Result {
    let uuid = mount.backend_uuid.clone();
    mount.store(move |cx| import::set_backend_uuid(cx.storage(), &uuid))?;
    let uuid = mount.uuid.clone();
    mount.store(move |cx| import::set_mount_uuid(cx.storage(), &uuid))?;
    mount.source.each_raw("", |key, value| {
        let (key, value) = (key.to_owned(), Bytes::copy_from_slice(value));
        mount.store(move |cx| import::put(cx.storage(), &key, value.clone()))
    })
}

fn lease(mount: &Mount, lease: &Lease<'_>) -> Result<Bytes> {
    let (id, data) = (lease.record.text("lease_id")?, lease.record.get::<Value>("data")?);
    let internal = lease.record.get::<Value>("secret")?["internal_data"].clone();
    mount.store(move |cx| import::lease_private(cx.storage(), &id, &internal, &data))
}

fn login(_: &Mount, login: &mut Login<'_>) -> Result {
    let name = |alias: &Value| alias["name"].as_str().unwrap_or_default().to_owned();
    let (internal, alias) = (login.auth.get("internal_data")?, login.auth.get("alias")?);
    let groups: Vec<_> = login.auth.get::<Vec<Value>>("group_aliases")?.iter().map(name).collect();
    login.private = import::login_private(&internal, &name(&alias), &groups);
    Ok(())
}
