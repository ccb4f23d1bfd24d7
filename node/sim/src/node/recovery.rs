//! What an operator does with the disk of a machine that does not run.

use std::sync::Arc;

use conclave_runtime::node::recovery::{Recovery, Remains};

use super::Machine;
use super::startup::{open_log, open_state};
use crate::world::Life;

impl Machine {
    /// Reads the disk as `conclaved recover` does, and does something with what is there.
    pub(crate) fn with_remains<T>(
        self: &Arc<Self>,
        act: impl FnOnce(Remains) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let life = Life::begin(&self.world);
        let parts = self.parts(&life);
        let remains = Remains::read(parts.disk.clone(), || {
            let (log, writer) = open_log(&parts)?;
            Ok((log, writer, open_state(&parts)?))
        });
        let done = remains.and_then(act);
        life.bury();
        self.disk().crash();
        done
    }

    /// Makes it the whole cluster.
    pub(crate) fn recover(self: &Arc<Self>) -> anyhow::Result<Recovery> {
        let recovery = self.with_remains(Remains::take_over)?;
        self.world.count(|coverage| coverage.recoveries += 1);
        self.world.event(format_args!(
            "{} is the only member, in epoch {} from entry {} on",
            self.name(),
            recovery.epoch,
            recovery.log_id.index
        ));
        Ok(recovery)
    }
}
