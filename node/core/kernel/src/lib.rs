//! The request pipeline and the state that it works on: namespaces, mounts, tokens and leases.
//!
//! Start with `pipeline.rs`. The groups of modules below are layers, from the top down. No module
//! imports from a higher layer, and there are no import cycles; `cargo xtask tidy` checks both.
//!
//! - Routing, policy, audit and storage see the same canonical path.
//! - A handler runs only with a `Permit`, which only `authorization` can create.
//! - A request reads its token, policies, mounts and data from one view, and every read is a
//!   condition of its commit.
//! - Tokens are stored under keyed hashes.
//!
//! The crate knows no specific engine, and nothing of Raft, the disk or HTTP. Engines and the
//! system API are passed in by `conclave-core`, which is the interface for the rest of the node.

// Transactions and watches, which reuse the stages of the pipeline.
pub mod txn;
pub mod watch;

// The pipeline and its route table.
pub mod endpoint;
pub mod help;
pub mod pipeline;
pub mod placement;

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
mod engine_host;
pub mod events;
pub mod leases;
pub mod restore_effects;

// From a request to an authorized call.
pub mod authorization;
pub mod call;
pub mod request_audit;
pub mod reserve;
pub mod routing;

// Single-use credentials.
pub mod join_tokens;
pub mod spent_codes;

// The state that everything above shares.
pub mod kernel;
pub mod observer;
pub mod plugins;

// Stored records and their caches.
mod acl_cache;
pub mod audit_devices;
pub mod mounts;
pub mod namespaces;
pub mod password_policy;
pub mod policy_store;
pub mod tokens;
pub mod trash;

// Scheduling and locking.
pub mod expiration;
mod locks;

// Ports to the node.
pub mod ceremony_state;
pub mod feature_level;
pub mod key_ceremonies;
pub mod operator;

// Basic types.
pub mod canonical;
pub mod errors;
pub mod request;
pub mod settings;
pub mod system_route;

mod deprecated;

pub use conclave_identity as identity;
pub use conclave_mount::{EngineError as Error, ErrorCode, Operation};
pub use conclave_pgp as pgp;
pub use conclave_records::{catalog, cluster_secrets, ids, pause, rows, transaction, wall_time};
#[doc(hidden)]
#[expect(deprecated, reason = "a released path")]
pub use deprecated::router;
pub use kernel::Kernel;
pub use request::{Request, Response, Token};
pub use settings::Settings;

#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, clippy::new_without_default, missing_docs, reason = "test support")]
pub mod testing;
