//! Runs requests, and the leases and jobs that they leave behind.
//!
//! Namespaces, mounts, policies and tokens are stored by `conclave-state`, and re-exported here.
//!
//! Start with `pipeline.rs`. The groups of modules below are layers, from the top down. No module
//! imports from a higher layer, and there are no import cycles; `cargo xtask tidy` checks both.
//!
//! - Routing, policy, audit and storage see the same canonical path.
//! - A handler runs only with a `Permit`, which only `authorization` can create.
//! - A request reads its token, policies, mounts and data from one view, and every read is a
//!   condition of its commit.
//!
//! The crate knows no specific engine, and nothing of Raft, the disk or HTTP. Engines and the
//! system API are passed in by `conclave-core`, which is the interface for the rest of the node.

// Watches, which reuse the stages of the pipeline.
pub mod watch;

// The pipeline, its route table, and transactions, whose replays it checks.
pub mod endpoint;
pub mod help;
#[doc(hidden)]
pub mod internal;
pub mod pipeline;
pub mod placement;
mod review;
pub mod txn;

// Stages that run after authorization.
pub mod control_group;
mod engine_call;
pub mod idempotency;
pub mod lockout;
pub mod login;
pub mod quotas;
pub mod wrapping;

// Leases, jobs and background work.
pub mod cleanup;
mod counting;
mod engine_host;
pub mod events;
pub mod leases;
pub mod restorable;
pub mod restore_effects;
mod set_back;
pub mod usage;

// From a request to an authorized call.
pub mod authorization;
pub mod call;
pub mod closed_object;
pub mod request_audit;
pub mod reserve;
pub mod routing;

// Single-use credentials.
pub mod denials;
pub mod join_tokens;
pub mod spent_codes;

// The state that everything above shares.
mod activity;
mod attachments;
pub mod kernel;
mod managed_keys;
pub mod observer;
pub mod plugins;
mod trash_delay;
mod undo_period;

// Locks, and the calls in progress.
pub mod call_journal;
mod locks;
pub mod outside_calls;

// Ports to the node.
pub mod audit_devices;
pub mod ceremony_state;
mod drill_guard;
pub mod feature_level;
pub mod key_ceremonies;
pub mod operator;

// Basic types.
pub mod canonical;
pub mod errors;
pub mod request;
pub mod system_route;

mod deprecated;

pub use conclave_identity as identity;
pub use conclave_mount::{EngineError as Error, ErrorCode, Operation};
pub use conclave_pgp as pgp;
pub use conclave_records::{catalog, cluster_secrets, ids, pause, rows, transaction, wall_time};
use conclave_state::acl_cache;
pub use conclave_state::{
    expiration, mounts, namespaces, password_policy, policy_store, settings, tokens, trash,
};
#[doc(hidden)]
#[expect(deprecated, reason = "a released path")]
pub use deprecated::router;
pub use kernel::Kernel;
pub use request::{Request, Response, Token};
pub use settings::Settings;

#[cfg(any(test, feature = "testing"))]
pub use conclave_state::testing;
