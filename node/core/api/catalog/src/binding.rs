//! Which program serves a mount.
//!
//! A mount is bound to a plugin when it is enabled. It never changes between a plugin and a
//! built-in type of the same name, because they store their data in different formats.

use conclave_barrier::Transaction;
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::{Error, Kernel, catalog};
use conclave_mount::catalog::{
    LATEST, MOUNT_KIND, NAME_OPTION, Plugin, PluginType, Program, VERSION_OPTION, not_allowed,
    not_registered,
};

use crate::{built_in, version};

/// Binds a new mount to the plugin that its type and the `requested` version select, if any.
pub fn select(
    kernel: &Kernel,
    tx: &mut Transaction,
    mount: &mut MountRecord,
    requested: &str,
) -> Result<(), Error> {
    let (kind, name) = (kind(mount), mount.kind.clone());
    let plugin = catalog::load(tx, kind, &name)?;
    if !plugin.allows(
        kernel.namespaces.peek(&kernel.barrier, tx)?.path_of(tx.namespace()).unwrap_or_default(),
    ) {
        let is_built_in = built_in::contains(kernel, kind, &name)
            && (requested.is_empty() || version::is_built_in(requested));
        return if is_built_in { Ok(()) } else { Err(not_allowed(&name)) };
    }
    if requested.is_empty() {
        if let Some(program) = plugin.select(built_in::contains(kernel, kind, &name)) {
            bind(mount, &name, &program.version);
        }
    } else if !version::is_built_in(requested) {
        bind(mount, &name, &registered_version(&plugin, &name, requested)?);
    }
    Ok(())
}

/// Changes a mount's version, unless `requested` is empty.
pub fn tune(tx: &mut Transaction, mount: &mut MountRecord, requested: &str) -> Result<(), Error> {
    let is_current = |(_, current)| current == requested;
    if requested.is_empty() || mount.plugin().map_or(version::is_built_in(requested), is_current) {
        return Ok(());
    }
    let name = mount.type_name().to_owned();
    let version = registered_version(&catalog::load(tx, kind(mount), &name)?, &name, requested)?;
    if mount.plugin().is_none() {
        return Err(Error::invalid(
            "a plugin cannot read the data of a built-in type; enable it at another path",
        ));
    }
    bind(mount, &name, &version);
    Ok(())
}

/// Binds a mount to a plugin, whether or not it is registered.
pub fn bind(mount: &mut MountRecord, name: &str, version: &str) {
    mount.kind = MOUNT_KIND.to_owned();
    mount.options.insert(NAME_OPTION.to_owned(), name.to_owned());
    mount.options.insert(VERSION_OPTION.to_owned(), version.to_owned());
    mount.options.retain(|_, value| !value.is_empty());
}

/// Whether a mount stores its binding in this option.
pub fn is_reserved_option(mount: &MountRecord, option: &str) -> bool {
    mount.plugin().is_some() && [NAME_OPTION, VERSION_OPTION].contains(&option)
}

/// The program that serves a mount; `None` if it is built in, or its version is not registered.
pub fn program(tx: &mut Transaction, mount: &MountRecord) -> Result<Option<Program>, Error> {
    let Some((name, version)) = mount.plugin() else { return Ok(None) };
    Ok(catalog::load(tx, kind(mount), name)?.resolve(version).cloned())
}

pub(crate) fn kind(mount: &MountRecord) -> PluginType {
    if mount.is_auth() { PluginType::Auth } else { PluginType::Secret }
}

/// Normalizes a requested version, and checks that a mount would run it.
fn registered_version(plugin: &Plugin, name: &str, requested: &str) -> Result<String, Error> {
    let version = match requested {
        LATEST => LATEST.to_owned(),
        _ => version::normalize("plugin_version", requested)?,
    };
    if !plugin.pin.is_empty() && plugin.pin != version {
        return Err(Error::invalid(format!(
            "cannot specify plugin_version for plugin {name:?}, as it is pinned to version {}",
            plugin.pin
        )));
    }
    plugin.resolve(&version).ok_or_else(|| not_registered(name, &version))?;
    Ok(version)
}
