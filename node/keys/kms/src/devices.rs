//! The devices on which a node's managed keys can be.

use std::sync::Arc;

use conclave_signer::internal::{Device, DeviceSettings, Devices};

use crate::aws::UnnamedKeys;
use crate::pkcs11::{Libraries, Pkcs11Library};
use crate::remote;

/// Opens managed keys of every type.
pub struct KeyDevices {
    libraries: Libraries,
    unnamed: UnnamedKeys,
}

impl KeyDevices {
    /// Keys of the type `pkcs11` can use only these libraries.
    pub fn new(libraries: impl IntoIterator<Item = Pkcs11Library>) -> Self {
        Self { libraries: Libraries::new(libraries), unnamed: UnnamedKeys::default() }
    }
}

impl Devices for KeyDevices {
    fn open(&self, settings: &DeviceSettings<'_>) -> Result<Arc<dyn Device>, String> {
        match settings.kind {
            "pkcs11" => self.libraries.open(settings),
            _ => remote::open(settings, &self.unnamed),
        }
    }
}
