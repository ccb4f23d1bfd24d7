//! The interface through which the node opens audit devices.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_audit::{Device, Head};
use futures::future::BoxFuture;
use ring::digest::{Context, SHA256, digest};

use crate::Error;

/// The configuration of an enabled audit device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WantedDevice {
    /// Stable while the device is enabled, and never reused.
    pub id: [u8; 16],
    /// The device path with a trailing slash, such as `file/`.
    pub path: String,
    /// `file`, `syslog` or `socket`.
    pub kind: String,
    /// A human-readable description.
    pub description: String,
    /// Only reported back to clients: every device is replicated.
    pub local: bool,
    /// The device's options, such as its destination.
    pub options: BTreeMap<String, String>,
}

impl WantedDevice {
    /// The ID of a device from the node's configuration: `SHA-256("conclave v1 configured audit
    /// device" ‖ path)[..16]` (FIPS 180-4).
    #[must_use]
    pub fn derive_id(path: &str) -> [u8; 16] {
        let message = [b"conclave v1 configured audit device", path.as_bytes()].concat();
        let hash = digest(&SHA256, &message);
        hash.as_ref()[..16].try_into().expect("SHA-256 has 32 bytes")
    }

    /// The salt of a configured device: `SHA-256("conclave v1 configured audit salt" ‖ path)` (FIPS
    /// 180-4). It is equal on every node, so their logs have the same HMACs. Only the barrier's key
    /// is secret.
    pub(crate) fn derive_salt(path: &str) -> [u8; 32] {
        let mut context = Context::new(&SHA256);
        context.update(b"conclave v1 configured audit salt");
        context.update(path.as_bytes());
        context.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
    }
}

/// Opens a node's audit devices. The node owns them, so they outlive the core.
pub trait AuditSinks: Send + Sync + 'static {
    /// The node name under which the heads of its audit hash chains are committed (anchored).
    /// `None` disables anchoring.
    fn node(&self) -> Option<&str>;

    /// The Raft cluster ID, which a restore does not change. `None` means the ID in the data.
    #[doc(hidden)]
    fn cluster_id(&self) -> Option<[u8; 16]> {
        None
    }

    /// The devices in the node's configuration.
    fn configured(&self) -> Vec<WantedDevice>;

    /// Returns the device with this ID, opening it if needed. If its sink is unavailable or not
    /// allowed, the device rejects all records. `known` is its newest committed head.
    fn device(&self, wanted: &WantedDevice, known: Option<Head>) -> Arc<Device>;

    /// Checks that this node can open the device alongside `others`.
    ///
    /// # Errors
    /// `InvalidRequest`, naming the setting to change.
    fn probe<'a>(
        &'a self,
        wanted: &'a WantedDevice,
        others: &'a [WantedDevice],
    ) -> BoxFuture<'a, Result<(), Error>>;

    /// Closes all devices that are not in `ids`.
    fn retain(&self, ids: &[[u8; 16]]);
}

/// A node without audit sinks: nothing is logged, and no device can be enabled.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoAuditSinks;

impl AuditSinks for NoAuditSinks {
    fn node(&self) -> Option<&str> {
        None
    }

    fn configured(&self) -> Vec<WantedDevice> {
        Vec::new()
    }

    fn device(&self, _: &WantedDevice, _: Option<Head>) -> Arc<Device> {
        unreachable!("no device was ever enabled: `probe` refuses each")
    }

    fn probe<'a>(
        &'a self,
        _: &'a WantedDevice,
        _: &'a [WantedDevice],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async {
            Err(Error::invalid(
                "this node does not allow audit devices to be enabled through the API",
            ))
        })
    }

    fn retain(&self, _: &[[u8; 16]]) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These must never change: operators compare `sys/audit-hash` results with old log lines.
    #[test]
    fn golden_id_and_salt() {
        assert_eq!(
            hex::encode(WantedDevice::derive_id("file/")),
            "cce4e5df6f733fdf6ff91e25afea4e5c"
        );
        assert_eq!(
            hex::encode(WantedDevice::derive_salt("file/")),
            "39c14eb646e98fe858ba5502bc1f76dea8d8b6685d415ed60ed64f3aea0b8527"
        );
    }
}
