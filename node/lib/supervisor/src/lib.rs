//! Runs code that may crash, hang or exhaust memory in child processes of the node's own binary.
//!
//! The node creates a [`Client`] for each configured thing, such as a database connection. The first
//! call starts a child, which opens an [`Instance`] from the client's setup message. The clients of
//! one namespace share a child until it crashes; then they are separated to find the cause.
//!
//! Invariants:
//!
//! - A child serves one namespace, and knows only the messages of its own clients.
//! - Nothing that a child sends or fails to send can stop the node or grow its memory.
//! - Every child's memory counts against the node's budget, which may evict it.
//! - A child ends with its last client, with the node, and unless it is dedicated to its clients,
//!   after five idle minutes.
//!
//! A [`Sandbox`] runs another program instead, without access to the node's files or memory.
//!
//! Messages are opaque bytes. This crate knows nothing about mounts, storage or databases.

mod client;
mod dedicated;
mod placement;
mod sandbox;
mod self_test;
mod supervisor;

mod child;
mod frame;
mod panics;
mod process;
mod resident;
mod serve;
mod watchdog;

use std::time::Duration;

pub use client::Client;
pub use conclave_system::LocalSocket;
pub use panics::panic_location;
pub use placement::back_off;
pub use sandbox::{PermittedFiles, SANDBOX_FAILURE, Sandbox, Sandboxed, enable_sandboxes};
pub use self_test::{sandbox_refusal, test_child_process};
pub use serve::{Instance, Parent, serve_if_child};
pub use supervisor::{Namespace, Supervisor};

/// Items for the other crates of this workspace. They are outside the compatibility promise.
#[doc(hidden)]
pub mod internal {
    pub use crate::dedicated::{DedicatedChild, exit_as_hung};
}

/// Why a call has no response. Unless the variant says otherwise, the call may have taken effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The child ended while the call was in flight.
    #[error("{0}")]
    Ended(Exit),
    /// The call panicked. The child goes on.
    #[error("panicked")]
    Panicked,
    /// The client crashed its child repeatedly. Nothing was sent.
    #[error("{exit}; the next attempt is in {} s", wait.as_secs() + 1)]
    BackingOff {
        /// How the last child ended.
        exit: Exit,
        /// The time until calls are accepted again.
        wait: Duration,
    },
    /// The child has too many calls in flight. Nothing was sent.
    #[error("has too many calls in flight")]
    Busy,
}

/// How a child ended. It holds no text that the child wrote.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Exit {
    /// An allocation failed.
    #[error("exceeded its memory limit")]
    Memory,
    /// A thread overflowed its stack.
    #[error("overflowed its stack")]
    Stack,
    /// Its thread was blocked or spinning, or it missed its heartbeats and was killed.
    #[error("stopped responding")]
    Hung,
    /// It broke the protocol and was killed.
    #[error("sent an invalid message")]
    Protocol,
    /// It ended with this signal or status.
    #[error("crashed ({0})")]
    Crashed(String),
    /// The operating system refused to start it.
    #[error("cannot be started: {0}")]
    NotStarted(String),
    /// The supervisor stopped it, because it was idle or another namespace needed its slot.
    #[error("was stopped to make room for another namespace")]
    Stopped,
    /// It was the largest consumer when the node's memory budget, of this many bytes, was exceeded.
    #[error("was killed because the node's memory_budget of {} MiB is used up", .0 >> 20)]
    Evicted(u64),
}

impl Exit {
    /// Counts the failure of a child of this kind in the metrics.
    pub fn count(&self, kind: &'static str) {
        let reason = self.label();
        metrics::counter!("conclave_child_process_failures_total", "kind" => kind, "reason" => reason)
            .increment(1);
    }

    /// The `reason` label of the metric.
    fn label(&self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Evicted(_) => "memory_budget",
            Self::Stack => "stack",
            Self::Hung => "hung",
            Self::Protocol => "protocol",
            Self::Crashed(_) => "crashed",
            Self::NotStarted(_) => "not_started",
            Self::Stopped => "stopped",
        }
    }
}

/// The first argument of a child's command line. The second is the kind of child.
const ARGUMENT: &str = "child-process";

/// Locks a mutex whose data stays valid if a holder panics.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
