//! Runs plugin programs that were built for Vault or OpenBao: the host side of go-plugin's protocol.
//!
//! A [`PluginHost`] starts a program in a sandbox, reads its handshake, and connects to its Unix
//! socket with mutual TLS. Each mount or database connection has an [`Instance`], through which it
//! makes gRPC calls and serves [`Callbacks`]. A multiplexed plugin has one process for all instances
//! of a namespace, and any other plugin has one for each instance.
//!
//! Invariants:
//!
//! - The bytes that run are the bytes that were hashed.
//! - A process serves one namespace. It ends with its last instance, with the host and with the node.
//! - No call is sent twice.
//! - What a plugin prints after its handshake is never returned. Only the source locations of a
//!   panic are logged, unless [`Settings::log_output`] is set.
//!
//! This crate does not know what the calls mean, apart from those that identify a plugin.

mod host;
mod instance;
mod probe;

mod broker;
mod process;
mod session;

mod error;
mod executable;
mod grpc;
mod handshake;
pub mod json;
mod output;
mod sandbox_check;
mod settings;
mod tls;

pub use broker::Callbacks;
pub use conclave_supervisor::{Namespace, enable_sandboxes as enable, test_child_process};
pub use error::{PluginError, Status, with_sandbox_hint};
pub use host::PluginHost;
pub use instance::Instance;
pub use sandbox_check::check_sandbox;
pub use settings::{Settings, validate_program};

/// Locks a mutex whose data stays valid if a holder panics.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
