//! Managed keys in a cloud's key service or in another cluster.

use std::sync::Arc;

use conclave_signer::internal::{Device, DeviceSettings};

/// Creates the client for a registered key, without contacting its service.
pub(crate) fn open(settings: &DeviceSettings<'_>) -> Result<Arc<dyn Device>, String> {
    Err(format!("unknown type of managed key {:?}", settings.kind))
}
