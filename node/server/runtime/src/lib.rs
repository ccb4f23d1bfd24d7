//! A running node.
//!
//! Owns the phases of a node and its listeners, and connects the core to consensus and storage. It
//! serves KV, cubbyhole, userpass and AppRole itself; the program that embeds it passes in every
//! other engine, so an engine edit does not rebuild this crate.

pub mod audit;
pub mod commands;
pub mod dev;
mod host_info;
pub mod ledger;
pub mod listener;
pub mod logging;
pub mod metrics;
pub mod node;
mod panics;
pub mod peer;
mod plugins;
mod service_manager;
pub mod workers;

pub use conclave_backup as backup;
pub use conclave_config::{self as config, KeyServiceFactory};
pub use conclave_system::{self as system, files};
pub use conclave_tls as tls;
pub use plugins::{Plugins, S3StoreFactory};
