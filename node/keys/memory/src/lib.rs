//! Protected memory for keys.
//!
//! Each secret has its own pages. They are locked in RAM where the system allows it, excluded from
//! core dumps, wiped in a forked child, and zeroed when the secret is dropped. A page per secret is
//! affordable because keys are few. The crate never knows what a secret is for.
//!
//! The types have no `Debug`, `Clone`, `PartialEq` or `Serialize`, so a secret cannot be printed,
//! copied by accident or compared in variable time.
//!
//! Copies are not protected: neither those that a caller makes from [`SecretBytes::expose`], nor
//! those that the compiler leaves on the stack while a secret is constructed.

mod pages;

mod allocator;
mod descriptors;
mod harden;
mod locked;
mod secret;

pub use allocator::WipeOnFree;
pub use descriptors::close_inherited_descriptors;
pub use harden::harden_process;
pub use locked::Locked;
pub use pages::allocations_unlocked;
pub use secret::{SecretBytes, SecretKey};
