//! Entities, groups and aliases, tested through a whole core.

mod access;
mod api;
mod escalation;
mod large;
mod names;
