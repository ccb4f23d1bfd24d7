//! Connects the devices of managed keys to the node's configuration.

use std::sync::Arc;

use conclave_kms::internal::{KeyDevices, Pkcs11Library};
use conclave_mount::internal::managed_keys::Devices;
use conclave_runtime::config::NodeConfig;

pub(crate) fn create(config: &NodeConfig) -> Arc<dyn Devices> {
    let libraries = config.kms_libraries.iter().cloned().map(|library| Pkcs11Library {
        name: library.name,
        path: library.path,
        allowed_namespaces: library.allowed_namespaces,
        environment: library.environment,
    });
    Arc::new(KeyDevices::new(libraries))
}
