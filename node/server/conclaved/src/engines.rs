//! Every secrets engine and auth method that `conclaved` serves, by feature level.
//!
//! Add a new type to [`engines`], in a list with the feature level of its first release.

use std::sync::Arc;

use conclave_mount::{Engine, Workers, names};

/// The storage-only engines, which every feature level has. They are created at each unseal, with
/// the node's worker threads.
pub(crate) fn storage_engines(workers: Arc<dyn Workers>) -> Vec<Arc<dyn Engine>> {
    vec![
        Arc::new(conclave_auth::AppRole::new()),
        Arc::new(conclave_auth::Userpass::new(workers)),
        Arc::new(conclave_engines::Cubbyhole::new()),
        Arc::new(conclave_engines::Kv::new()),
    ]
}

/// The engines and auth methods of `conclaved`, except KV, cubbyhole, userpass and AppRole.
pub fn engines() -> Vec<Arc<dyn Engine>> {
    let level_2 = [
        #[cfg(feature = "aws")]
        conclave_aws::auth().with_name_rule(names::is_generic),
        #[cfg(feature = "aws")]
        conclave_aws::engine().with_name_rule(names::is_generic_or_address),
        #[cfg(feature = "azure")]
        conclave_azure::auth().with_name_rule(names::is_generic),
        #[cfg(feature = "azure")]
        conclave_azure::engine().with_name_rule(names::is_generic),
        conclave_cert::auth().with_name_rule(names::is_generic),
        conclave_database::engine().with_name_rule(names::is_generic),
        #[cfg(feature = "gcp")]
        conclave_gcp::auth().with_name_rule(names::is_generic),
        #[cfg(feature = "gcp")]
        conclave_gcp::engine().with_name_rule(names::is_generic),
        conclave_github::auth().with_name_rule(is_github_name),
        conclave_jwt::jwt().with_name_rule(names::is_generic),
        conclave_jwt::oidc().with_name_rule(names::is_generic),
        conclave_kubernetes::auth().with_name_rule(names::is_generic),
        conclave_kubernetes::engine().with_name_rule(names::is_generic),
        conclave_ldap::auth(),
        conclave_ldap::engine().with_name_rule(names::is_generic),
        conclave_ldap::openldap().with_name_rule(names::is_generic),
        conclave_pki::engine().with_name_rule(names::is_generic),
        conclave_ssh::engine().with_name_rule(names::is_generic_or_address),
        conclave_totp::engine().with_name_rule(names::is_generic_or_address),
        conclave_transit::engine().with_name_rule(names::is_generic),
        conclave_webhook::engine(),
    ];
    level_2
        .into_iter()
        .map(|router| Arc::new(router.with_complete_fields().since_level(2)) as _)
        .collect()
}

fn is_github_name(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}
