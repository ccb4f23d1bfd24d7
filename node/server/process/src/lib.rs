//! The server as a process of its host: its log, its service manager and facts about the machine.
//!
//! Nothing here knows about a node's phases, keys or requests.

pub mod host_info;
pub mod logging;
pub mod service_manager;

#[doc(hidden)]
pub mod internal;
