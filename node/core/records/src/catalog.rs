//! Reading the plugin catalog, which is shared by all namespaces.

use conclave_barrier::Transaction;
use conclave_mount::catalog::{Plugin, PluginType};

use crate::{Error, rows};

/// The longest name of a plugin.
pub const NAME_BYTES_MAX: usize = 128;

/// A plugin's record, which is empty if none is registered.
pub fn load(tx: &mut Transaction, kind: PluginType, name: &str) -> Result<Plugin, Error> {
    if !is_name(name) {
        return Ok(Plugin::default());
    }
    Ok(rows::read(tx, &rows::plugins(&[kind.as_str(), name]))?.unwrap_or_default())
}

/// Whether a plugin can be registered under this name.
pub fn is_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_alphanumeric() || "-_.+@".contains(c);
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.chars().all(is_allowed)
        && !name.ends_with('.')
}
