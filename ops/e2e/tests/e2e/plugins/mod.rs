//! Real plugin programs, built with Vault's SDK, on real clusters. The ignored tests are slow or
//! use the published plugins; `cargo xtask soak` runs them.

#![cfg(test)]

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
