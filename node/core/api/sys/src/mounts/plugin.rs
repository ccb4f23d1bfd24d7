//! The plugin fields of the requests that enable and tune a mount.

use std::collections::BTreeMap;

use conclave_catalog::binding;
use conclave_kernel::endpoint::Context;
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::{Error, ErrorCode, Kernel};
use schemars::JsonSchema;
use serde::Deserialize;

/// The fields that select a plugin.
#[derive(Default, Deserialize, JsonSchema)]
pub(super) struct Plugin {
    /// The mount's type, if `type` is `plugin`.
    plugin_name: Option<String>,
    /// A registered version of the plugin, or `latest`.
    plugin_version: Option<String>,
}

impl Plugin {
    pub(super) fn name(&self) -> Option<&str> {
        self.plugin_name.as_deref().filter(|name| !name.is_empty())
    }

    pub(super) fn version(&self) -> Option<&str> {
        self.plugin_version.as_deref().filter(|version| !version.is_empty())
    }

    pub(super) fn warning(&self, kernel: &Kernel, mount: &MountRecord) -> Option<String> {
        let is_other = kernel.engines.resolve(self.name()?).0 != mount.type_name();
        is_other.then(|| "\"plugin_name\" has no effect unless \"type\" is \"plugin\"".to_owned())
    }
}

/// Refuses the options that would bind the mount to another program.
pub(super) fn check_options(
    mount: &MountRecord,
    options: &BTreeMap<String, String>,
) -> Result<(), Error> {
    match options.keys().find(|name| binding::is_reserved_option(mount, name)) {
        Some(name) => Err(Error::invalid(format!("set '{name}' outside 'options'"))),
        None => Ok(()),
    }
}

/// Starts the mount's plugin, if it has one, so that a plugin that does not run fails the request.
pub(super) async fn verify(cx: &mut Context<'_>, mount: &MountRecord) -> Result<(), Error> {
    if mount.plugin().is_none() {
        return Ok(());
    }
    let namespace = cx.tx.namespace();
    cx.kernel.plugin_mounts()?.verify(namespace, mount).await.map_err(|mut error| {
        // Clients would retry a 500.
        if error.code == ErrorCode::Internal {
            error.code = ErrorCode::InvalidRequest;
        }
        error
    })
}
