//! `conclave doctor`, and the problems that it lists.
//!
//! Each subject has a file with a table of [`Case`]s, which [`check`] runs on one shared cluster.

mod program;
mod table;

mod alerts;
mod backups;
mod command;
mod coverage;
mod machines;
mod managed_keys;
mod members;
mod nodes;
mod space;
pub(crate) mod stored;
mod sync_values;

pub(crate) use program::{Doctor, Problem};
pub(crate) use table::{Case, Fixture, check, run_remedy};
