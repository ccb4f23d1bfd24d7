//! `sys/managed-keys`: a namespace's registry of keys that never leave an HSM or a key service.
//!
//! A record says how to reach a key, and *pins* it: the first time that the device responds, the
//! record takes its public key, and never takes another. Engines store a binding to the name and the
//! pin, and `conclave-signer` checks every result against it.
//!
//! Nothing here deletes or replaces a key on a device. The node supplies the clients of the devices.

mod routes;

mod body;
mod recovery;
mod registry;
mod restrictions;

mod links;
mod network;
mod record;

pub use links::{Unreachable, probe, set_devices, unreachable};
pub(crate) use record::{DIRECTORY, KeyRecord};
pub(crate) use recovery::report_lost;
pub use registry::Registry;
pub(crate) use restrictions::repairs as repeat_restrictions;
pub(crate) use routes::routes;
