//! `conclave plugin`.

mod entry;
mod list;
mod register;
mod reload;

use clap::Subcommand;

use crate::{Context, Failure, Output};

#[derive(Debug, Subcommand)]
pub(crate) enum Plugin {
    /// List the registered plugins and the built-in types
    List(list::List),
    /// Show a version of a plugin
    Info(entry::Info),
    /// Allow the cluster to run a file of the plugin directory
    Register(register::Register),
    /// Remove a version from the catalog; mounts that use it stop working
    Deregister(entry::Entry),
    /// Make all mounts and connections of a plugin use one version
    #[command(mut_arg("version", |version| version.required(true)))]
    Pin(entry::Entry),
    /// Return mounts and connections to their own versions
    Unpin(entry::Name),
    /// Restart a plugin's processes
    Reload(reload::Reload),
}

impl Plugin {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        match self {
            Self::List(list) => list.run(context).await,
            Self::Info(info) => info.run(context).await,
            Self::Register(register) => register.run(context).await,
            Self::Deregister(entry) => entry.deregister(context).await,
            Self::Pin(entry) => entry.pin(context).await,
            Self::Unpin(name) => name.unpin(context).await,
            Self::Reload(reload) => reload.run(context).await,
        }
    }
}

const TYPES: [&str; 3] = ["auth", "database", "secret"];
const CATALOG: &str = "sys/plugins/catalog";
