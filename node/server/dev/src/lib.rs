//! `conclaved dev`: a cluster of real processes on loopback.
//!
//! The parent process writes each node's files, starts the nodes, initializes the first, and waits
//! until all of them serve. The root token and unseal keys go into a [`Ready`] file, which outlives
//! the cluster only with `--data-dir` or `--ready-file`.

mod child;
mod client;
mod cluster;
mod layout;
mod phases;
mod report;

#[doc(hidden)]
pub mod internal;

pub use cluster::{DevCluster, DevOptions};
pub use layout::DevSeal;
pub use phases::Phases;
pub use report::Ready;
