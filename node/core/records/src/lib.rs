//! How the core stores its records: the row layout, transactions, identifiers, and the errors that
//! clients see when storage fails.
//!
//! The crate knows where each record is, but not what most contain. `conclave-kernel` re-exports it.

pub mod catalog;
pub mod cluster_secrets;
#[doc(hidden)]
pub mod internal;
pub mod pause;
pub mod reserve;
pub mod rows;
pub mod transaction;

pub mod errors;
pub mod ids;
pub mod wall_time;
pub mod weighted_map;

use conclave_mount::{EngineError as Error, ErrorCode};
