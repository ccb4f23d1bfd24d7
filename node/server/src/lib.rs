//! `conclaved` as a library: the node runtime with every engine that Conclave ships.

mod s3;

pub use conclave_runtime::*;

use std::sync::Arc;

use conclave_mount::Engine;

/// The engines and auth methods that `conclaved` adds to those built into the runtime.
pub fn engines() -> Vec<Arc<dyn Engine>> {
    vec![
        Arc::new(conclave_aws::auth()),
        Arc::new(conclave_aws::engine()),
        Arc::new(conclave_azure::auth()),
        Arc::new(conclave_azure::engine()),
        Arc::new(conclave_cert::auth()),
        Arc::new(conclave_database::engine()),
        Arc::new(conclave_gcp::auth()),
        Arc::new(conclave_gcp::engine()),
        Arc::new(conclave_github::auth()),
        Arc::new(conclave_jwt::jwt()),
        Arc::new(conclave_jwt::oidc()),
        Arc::new(conclave_kubernetes::auth()),
        Arc::new(conclave_kubernetes::engine()),
        Arc::new(conclave_ldap::auth()),
        Arc::new(conclave_ldap::engine()),
        Arc::new(conclave_ldap::openldap()),
        Arc::new(conclave_pki::engine()),
        Arc::new(conclave_ssh::engine()),
        Arc::new(conclave_totp::engine()),
        Arc::new(conclave_transit::engine()),
        Arc::new(conclave_webhook::engine()),
    ]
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
