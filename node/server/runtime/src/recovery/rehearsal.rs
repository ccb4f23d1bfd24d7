//! The mark that a promotion or recovery gives to copies of the members' data.

use std::io;

use conclave_barrier::ledger::{Batch, Write};
use conclave_core::internal::ancestry::Ancestry;
use conclave_core::{Error, Pause};
use conclave_proto::v1;
use conclave_store::state::State;

use crate::ledger::{into_command, view_of};

/// Returns the command that marks the cluster with this state as a rehearsal. It needs no key.
pub(crate) fn rehearsal_mark(state: &State, wall_ms: u64) -> io::Result<v1::Command> {
    let (view, unreadable) = (view_of(state), |error: Error| io::Error::other(error.message));
    let pause = Pause::load(view.as_ref()).map_err(unreadable)?.marked_as_drill(wall_ms);
    let value = Some(Ancestry::load(view.as_ref()).map_err(unreadable)?.row_with(pause));
    Ok(into_command(Batch { writes: vec![Write { key: Pause::key(), value }], ..Batch::default() }))
}
