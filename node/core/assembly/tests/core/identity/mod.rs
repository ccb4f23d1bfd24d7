//! Entities, groups and aliases, tested through a whole core.

#![allow(clippy::unwrap_used, reason = "test helpers fail by panicking")]

mod access;
mod api;
mod escalation;
mod large;
mod names;
