//! Listing and changing the catalog's records.

use conclave_barrier::Transaction;
use conclave_kernel::catalog::{NAME_BYTES_MAX, is_name, load};
use conclave_kernel::{Error, errors, rows};
use conclave_mount::catalog::{MOUNT_KIND, Plugin, PluginType, Program, not_registered};

use crate::version;

/// A plugin with its place in the catalog.
#[non_exhaustive]
pub struct Entry {
    /// Its type.
    pub kind: PluginType,
    /// Its name.
    pub name: String,
    /// Its versions and pin.
    pub plugin: Plugin,
    /// The revision of its last change.
    pub revision: u64,
}

/// All registered plugins, sorted by type and name.
pub fn all(tx: &mut Transaction) -> Result<Vec<Entry>, Error> {
    let mut entries = Vec::new();
    for &kind in PluginType::ALL {
        let page = tx.list(&rows::plugins(&[kind.as_str()]), None, PROGRAMS_MAX);
        for name in page.map_err(errors::from_barrier)?.names {
            let revision = tx.revision_of(&rows::plugins(&[kind.as_str(), &name]));
            let revision = revision.map_err(errors::from_barrier)?;
            entries.push(Entry { plugin: load(tx, kind, &name)?, kind, name, revision });
        }
    }
    entries.sort_by(|a, b| (a.kind, &a.name).cmp(&(b.kind, &b.name)));
    Ok(entries)
}

/// Adds a version of a plugin, or replaces it. It does not look at the program's file.
pub fn register(
    tx: &mut Transaction,
    kind: PluginType,
    name: &str,
    mut program: Program,
) -> Result<(), Error> {
    check_name(name)?;
    program.version = version::normalize("version", &program.version)?;
    let mut plugin = load(tx, kind, name)?;
    if let Some(old) = plugin.programs.iter_mut().find(|old| old.version == program.version) {
        // Repeating a registration must not restart the plugin.
        program.generation = old.generation;
        *old = program;
        return write(tx, kind, name, &plugin);
    }
    if all(tx)?.iter().map(|entry| entry.plugin.programs.len()).sum::<usize>() >= PROGRAMS_MAX {
        return Err(Error::invalid(format!(
            "the catalog holds at most {PROGRAMS_MAX} plugin versions; deregister some"
        )));
    }
    plugin.programs.push(program);
    plugin.programs.sort_by_cached_key(|program| version::precedence(&program.version));
    write(tx, kind, name, &plugin)
}

/// Pins a registered version. An empty one removes the pin.
pub fn pin(tx: &mut Transaction, kind: PluginType, name: &str, version: &str) -> Result<(), Error> {
    let mut plugin = load(tx, kind, name)?;
    if plugin.pin == version {
        return Ok(());
    }
    if !version.is_empty() && plugin.get(version).is_none() {
        return Err(not_registered(name, version));
    }
    version.clone_into(&mut plugin.pin);
    write(tx, kind, name, &plugin)
}

pub(crate) fn write(
    tx: &mut Transaction,
    kind: PluginType,
    name: &str,
    plugin: &Plugin,
) -> Result<(), Error> {
    let row = rows::plugins(&[kind.as_str(), name]);
    if plugin.programs.is_empty() {
        return tx.delete(&row).map_err(errors::from_barrier);
    }
    rows::write(tx, &row, plugin)
}

pub(crate) fn check_name(name: &str) -> Result<(), Error> {
    if RESERVED_NAMES.contains(&name) {
        return Err(Error::invalid(format!("the plugin name {name:?} is reserved")));
    }
    if !is_name(name) {
        return Err(Error::invalid(format!(
            "a plugin's name must be at most {NAME_BYTES_MAX} bytes of letters, digits and -_.+@"
        )));
    }
    Ok(())
}

/// The most versions of all plugins together.
const PROGRAMS_MAX: usize = 1000;
/// Clients, audit filters and policy conditions recognize the core's own mounts by these types.
const RESERVED_NAMES: [&str; 5] = [MOUNT_KIND, "cubbyhole", "identity", "system", "token"];
