//! Lists and fingerprints a server's objects through Vault's API.
//!
//! An import stores the inventory of the new cluster as its *baseline*. `conclave migrate back` takes
//! the same inventory of both servers, and so learns which of them has changed each field. An
//! inventory has paths and digests, never values. This crate only reads, and knows no transport.

pub mod catalog;
pub mod fields;
pub mod mounts;

mod entry;
mod view;
mod walk;

pub use entry::{Entry, Fingerprint, Kind};
pub use view::{HIDDEN, Refusal, Server, view};
pub use walk::Walk;
