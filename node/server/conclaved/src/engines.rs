//! Every secrets engine and auth method that `conclaved` serves, by feature level.
//!
//! Add a new type to [`engines`], in a list with the feature level of its first release.

use std::sync::Arc;

use conclave_mount::{Engine, Workers};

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
