//! Entities, groups and aliases, tested through a whole core.

mod access;
mod api;
mod inheritance;
mod large;
mod names;
mod replays;
mod revocation;
mod rows;
mod second_factors;
