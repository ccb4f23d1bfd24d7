//! The types that need no plugin.

use conclave_kernel::Kernel;
use conclave_kernel::mounts::is_mountable;
use conclave_mount::Engine;
use conclave_mount::catalog::PluginType;

/// The version that selects a built-in type.
pub const VERSION: &str = concat!("v", env!("CARGO_PKG_VERSION"), "+builtin");

pub(crate) fn names(kernel: &Kernel, kind: PluginType) -> Vec<&'static str> {
    if kind == PluginType::Database {
        return kernel.engines.database_drivers.clone();
    }
    let engines = kernel.engines.all().filter(|engine| PluginType::from(engine.class()) == kind);
    engines.map(Engine::kind).filter(|name| is_mountable(name)).collect()
}

pub(crate) fn contains(kernel: &Kernel, kind: PluginType, name: &str) -> bool {
    names(kernel, kind).contains(&name)
}
