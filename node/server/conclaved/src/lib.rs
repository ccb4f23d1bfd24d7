//! `conclaved` as a library: the node runtime with every engine that Conclave ships.

mod s3;

pub use conclave_database::enable_driver_processes;
pub use conclave_runtime::*;

use std::sync::Arc;

use conclave_mount::Engine;

/// The engines and auth methods that `conclaved` adds to those built into the runtime.
pub fn engines() -> Vec<Arc<dyn Engine>> {
    // A new type goes into a list of its own, with the feature level of its release.
    let level_2 = [
        conclave_aws::auth(),
        conclave_aws::engine(),
        conclave_azure::auth(),
        conclave_azure::engine(),
        conclave_cert::auth(),
        conclave_database::engine(),
        conclave_gcp::auth(),
        conclave_gcp::engine(),
        conclave_github::auth(),
        conclave_jwt::jwt(),
        conclave_jwt::oidc(),
        conclave_kubernetes::auth(),
        conclave_kubernetes::engine(),
        conclave_ldap::auth(),
        conclave_ldap::engine(),
        conclave_ldap::openldap(),
        conclave_pki::engine(),
        conclave_ssh::engine(),
        conclave_totp::engine(),
        conclave_transit::engine(),
        conclave_webhook::engine(),
    ];
    level_2.into_iter().map(|router| Arc::new(router.since_level(2)) as _).collect()
}

/// Everything that `conclaved` adds to the runtime.
pub fn plugins() -> Plugins {
    let mut plugins = Plugins::default();
    plugins.console = Some(conclave_ui::page);
    plugins.s3_store = Some(s3::open);
    plugins.engines = engines();
    plugins.key_services = Some(conclave_kms::key_service);
    plugins
}

/// The subcommands of `conclaved`.
pub mod commands {
    pub use conclave_runtime::commands::*;

    /// `conclaved server`: runs one node until a signal stops it.
    pub mod server {
        use std::sync::Arc;

        use conclave_mount::Engine;
        pub use conclave_runtime::commands::server::*;

        /// Runs the node.
        ///
        /// # Errors
        /// The node cannot start, or it stopped because of a failure.
        pub fn run(arguments: Arguments) -> anyhow::Result<()> {
            run_with(arguments, Vec::new())
        }

        /// Runs a node with additional engines. Every node of a cluster must have the same engines.
        ///
        /// # Errors
        /// As [`run`].
        pub fn run_with(arguments: Arguments, extra: Vec<Arc<dyn Engine>>) -> anyhow::Result<()> {
            let mut plugins = crate::plugins();
            plugins.engines.extend(extra);
            run_with_plugins(arguments, plugins)
        }
    }
}
