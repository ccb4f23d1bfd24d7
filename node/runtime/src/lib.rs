//! A running node.
//!
//! Owns configuration, TLS, the phases of a node, its listeners and the transport between nodes, and
//! ties the two sides of the ciphertext line together. It provides the real clock, random source and
//! tasks ([`system`]). It serves KV, cubbyhole, userpass and AppRole itself; the program that embeds
//! it passes in every other engine, so an engine edit does not rebuild this crate.

pub mod audit;
pub mod backup;
pub mod commands;
pub mod config;
pub mod dev;
pub mod files;
mod host_info;
pub mod ledger;
pub mod listener;
pub mod logging;
pub mod metrics;
pub mod node;
pub mod peer;
mod plugins;
mod service_manager;
pub mod system;
mod text;
pub mod tls;
pub mod workers;

pub use plugins::{KeyServiceFactory, Plugins};
