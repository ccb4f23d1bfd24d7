//! Real plugin programs, built with Vault's SDK, on real clusters.

mod catalog;
mod database;
mod fixture;
mod import;
mod kernels;
mod missing;
mod mounts;
mod processes;
mod redis;
mod tools;
