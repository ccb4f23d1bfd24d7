//! Offline recovery from the disk of a stopped machine.

use std::sync::Arc;

use conclave_runtime::recovery::{Recovery, SurvivorFiles};

use super::Machine;
use super::startup::{open_log, open_state};
use crate::world::Process;

impl Machine {
    /// Opens the disk as `conclaved recover` does, and passes its content to `act`.
    pub(crate) fn inspect_offline<T>(
        self: &Arc<Self>,
        act: impl FnOnce(SurvivorFiles) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let process = Process::start(&self.world);
        let parts = self.parts(&process);
        let data = SurvivorFiles::read(parts.disk.clone(), || {
            let (log, writer) = open_log(&parts)?;
            Ok((log, writer, open_state(&parts)?))
        });
        let result = data.and_then(act);
        process.reap();
        self.disk().crash();
        result
    }

    /// Makes this node the only member of the cluster.
    pub(crate) fn recover(self: &Arc<Self>) -> anyhow::Result<Recovery> {
        let recovery = self.inspect_offline(SurvivorFiles::take_over)?;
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
