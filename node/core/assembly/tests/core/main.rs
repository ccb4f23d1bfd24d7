//! Tests of a whole core on an in-memory ledger, with one module for each area.
//!
//! They are one program, so that the core is linked once.

#![allow(clippy::unwrap_used, reason = "test helpers fail by panicking")]

mod access;
mod assembly;
mod auth;
mod history;
mod identity;
mod kernel;
mod mfa;
mod model;
mod oidc;
mod people;
mod projects;
mod repair;
mod stored_problems;
mod sync;
mod sys;
mod token;
mod units;

mod cheap_hashes;
