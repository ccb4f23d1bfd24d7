//! Managed keys in the clouds' key services and in another cluster.

#![expect(clippy::unwrap_used, reason = "test helpers")]

mod support;

mod faults;
mod fields;
mod operations;
mod programs;
