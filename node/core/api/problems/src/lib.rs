//! The list of problems: its routes, its dismissals and the checks of the stored state.
//!
//! The list reads the state that other parts keep, and is never a second copy of it. A namespace
//! sees only its own problems and those of the namespaces below it.
//!
//! It is a crate of its own because its checks import most other handlers. It knows nothing of Raft:
//! the node supplies the findings of the members.

#[doc(hidden)]
pub mod internal;

// The list.
mod dismissals;
mod host;
mod list;
mod managed_keys;
mod monitor;
mod routes;

// The checks of the stored state.
mod stored;
