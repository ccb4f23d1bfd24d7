//! `conclaved` as a library: the node runtime with every engine that Conclave ships.

mod deprecated;
mod engines;
mod external_plugins;
pub mod import_vault;
mod key_devices;

pub use conclave_database::enable_driver_processes;
pub use conclave_kms::internal::enable_pkcs11_processes;
pub use conclave_runtime::*;
pub use engines::engines;

/// Everything that `conclaved` adds to the runtime.
pub fn plugins() -> Plugins {
    let mut plugins = Plugins::default();
    plugins.console = Some(conclave_ui::page);
    plugins.s3_store = Some(conclave_buckets::open_s3);
    plugins.bucket_store = Some(conclave_buckets::open);
    plugins.storage_engines = Some(engines::storage_engines);
    plugins.engines = engines();
    plugins.external = Some(&external_plugins::Processes);
    // Other systems run no child processes.
    if cfg!(target_os = "linux") {
        plugins.process_test = Some(conclave_plugin::test_child_process);
    }
    plugins.database_drivers = conclave_database::BUILT_IN_PLUGINS.to_vec();
    plugins.key_services = Some(conclave_kms::key_service);
    plugins.key_devices = Some(key_devices::create);
    plugins
}

/// The subcommands of `conclaved`.
pub mod commands {
    pub use conclave_runtime::commands::*;

    /// `conclaved server`: runs one node until a signal stops it.
    pub mod server {
        pub use conclave_runtime::commands::server::*;

        #[doc(hidden)]
        #[expect(deprecated, reason = "a released path")]
        pub use crate::deprecated::{run, run_with};
    }
}
