//! One interface to keys in software and to *managed keys*, which never leave an HSM or a key service.
//!
//! ```text
//! engine --> SigningKey --> ManagedKey --> Link --> Device (PKCS#11, a cloud, another cluster)
//!                  `------> PrivateKey
//! ```
//!
//! Invariants:
//!
//! - A [`ManagedKey`](internal::ManagedKey) returns no signature that its pinned public key does not
//!   verify, so a key that was swapped on the device signs nothing.
//! - Every call to a device has a deadline, and few calls wait for a device that is unavailable.
//! - A [`Device`](internal::Device) has no method that deletes, replaces or exports a key.
//!
//! The crate knows no specific device, and nothing of mounts or storage. Engines and key services both
//! depend on it, and must not import each other.

mod signing_key;

mod binding;
mod managed_key;

mod device;
mod link;

#[cfg(feature = "testing")]
mod memory_device;

/// Items for the other crates of this workspace. They are outside the compatibility promise.
#[doc(hidden)]
pub mod internal {
    pub use crate::binding::{Binding, Selector};
    pub use crate::device::{
        Call, Data, Device, DeviceKey, DeviceSettings, Devices, Fault, Plaintext,
    };
    pub use crate::link::Link;
    pub use crate::managed_key::{ManagedKey, Usage};
    #[cfg(feature = "testing")]
    pub use crate::memory_device::{MemoryDevice, Presence};
    pub use crate::signing_key::SigningKey;
}
