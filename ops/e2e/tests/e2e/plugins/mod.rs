//! Real plugin programs, built with Vault's SDK, on real clusters.

mod catalog;
mod database;
mod fixture;
pub(crate) mod hand_over;
mod import;
mod kernels;
mod missing;
mod mounts;
mod namespaces;
mod processes;
mod redis;
mod tools;
