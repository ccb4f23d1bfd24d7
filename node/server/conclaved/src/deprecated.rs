//! Adapters for the names of earlier releases.

use std::sync::Arc;

use conclave_mount::Engine;
use conclave_runtime::commands::server::Arguments;

#[deprecated = "use `Arguments::run` with `conclave_server::plugins`"]
#[doc(hidden)]
pub fn run(arguments: Arguments) -> anyhow::Result<()> {
    arguments.run(crate::plugins())
}

#[deprecated = "use `Arguments::run` with `conclave_server::plugins`"]
#[doc(hidden)]
pub fn run_with(arguments: Arguments, extra: Vec<Arc<dyn Engine>>) -> anyhow::Result<()> {
    let mut plugins = crate::plugins();
    plugins.engines.extend(extra);
    arguments.run(plugins)
}
