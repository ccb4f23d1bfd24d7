//! The enabled audit devices, from `conclave-audit-devices`.

pub(crate) mod client;

pub use conclave_audit_devices::{
    AuditDevices, AuditHead, AuditSinks, DeviceAnchors, DeviceRecord, HeaderRecord, NoAuditSinks,
    OpenDevices, WantedDevice, read_anchors, read_table, write_table,
};

#[doc(hidden)]
pub use crate::deprecated::{AuditPlaces, NoAuditPlaces};
