//! Imports a Raft snapshot of Vault or OpenBao into a new cluster.
//!
//! This is the only crate that knows the formats of Vault's records. No request depends on it.
//!
//! - Every record is imported, discarded for a stated reason, or reported. So is every field that
//!   is set in a record.
//! - An object that cannot be imported is reported, and the import continues.
//! - An object whose restrictions cannot be imported is closed or left out, so access never widens.
//! - The report contains paths and field names, never values. Plaintext never reaches a disk.
//!
//! The import is synchronous and runs on one thread. Start with `phases`.

// What is imported, in order.
mod phases;

mod auth;
mod baseline;
mod engines;
mod identity;
mod leases;
mod plugins;
mod providers;
mod system;
mod tokens;

// What the modules above read from and write to.
mod grants;
mod kind;
mod lifetimes;
mod mount;
mod namespace;
mod object;
mod odd_fields;
mod target;
mod view;

// Vault's encodings.
mod fields;
mod protobuf;
mod snapshot;

mod error;
mod journal;

#[cfg(test)]
mod mutation_tests;
#[cfg(test)]
mod testing;

pub use conclave_report::{Report, printable};
pub use error::ImportError;
pub use phases::{Cluster, Imported, import};
pub use snapshot::{Origin, Records, SharePrompt, ShareSource, Snapshot};
pub use target::VaultSettings;

use error::{Error, Result};
use fields::{Fields, Rule};
use kind::Kind;
use mount::Mount;
use namespace::Namespace;
use view::View;
