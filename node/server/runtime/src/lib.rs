//! A running node: its phases, services and listeners, and the commands of `conclaved`.
//!
//! Start with [`node`]. This crate connects the request core to Raft and storage. The program that
//! embeds it supplies engines and key services as [`Plugins`], so editing one of those does not
//! rebuild this crate.
//!
//! The groups of modules below are layers, from the top down. No module imports from a higher layer,
//! and there are no import cycles; `cargo xtask tidy` checks both.

// The commands of `conclaved`.
pub mod commands;

// The node and its API listeners.
pub mod listener;
pub mod node;
mod reload;

// Names from earlier releases.
mod deprecated;

// Forced promotion, which restarts Raft and joins again.
mod promotion;

// Services that observe the others.
mod housekeeping;
mod problems;
mod scaling;
mod status;

// Services that create or join a cluster.
mod init;
mod join;

// Services that unseal the node and start its core.
mod core_launcher;
mod unseal;

// Services of a cluster member.
mod announce;
mod autopilot;
mod backups;
mod certificates;
mod history;
mod kept_rekey;
mod key_ceremonies;
mod member_settings;
mod membership;
mod peer_unseal;
mod plugin_check;
pub mod tickets;

// Services that the others build on.
mod auditor;
mod contacts;
mod forwarding;
mod hand_over;
mod health;
mod local_reads;
mod readiness;
mod replica;
mod seal_migration;
mod topology;

// The phase, which every service shares.
mod base;
mod phase;
mod running;

// Storage.
mod cluster_ca;
mod data_dir;
pub mod ledger;
pub mod recovery;
pub mod restore;
mod stored_state;

// The process: engines, audit devices and memory.
pub mod audit;
mod engines;
mod kubernetes;
mod memory_budget;
mod plugins;
mod process_check;

// Basic types.
mod errors;
mod failure_streak;
mod panics;
pub mod peer;

pub use conclave_backup as backup;
pub use conclave_config::{self as config, KeyServiceFactory};
pub use conclave_dev as dev;
pub use conclave_metrics as metrics;
pub use conclave_process::logging;
use conclave_process::{host_info, service_manager};
pub use conclave_system::{self as system, files};
pub use conclave_tls as tls;
pub use conclave_workers as workers;
pub use plugins::{ExternalPlugins, Plugins, S3StoreFactory, StorageEngineFactory};
