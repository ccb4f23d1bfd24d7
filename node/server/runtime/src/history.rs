//! Commits this node's access history in the background, and compacts the history on the leader.

use std::io::Write;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conclave_core::Core;
use conclave_core::history::Flush;
use conclave_ports::Ports;
use conclave_raft::Target;
use futures::TryFutureExt;
use futures::future::join_all;

use crate::base::{Base, pause};
use crate::failure_streak::FailureStreak;
use crate::forwarding::history::{Link, WAIT_MAX};
use crate::peer::TonicTransport;
use crate::phase::Phase;
use crate::running::Running;

pub(crate) struct HistoryWriter {
    base: Arc<Base>,
    transport: Arc<TonicTransport>,
}

impl HistoryWriter {
    pub(crate) fn new(base: &Arc<Base>, transport: &Arc<TonicTransport>) -> Arc<Self> {
        Arc::new(Self { base: base.clone(), transport: transport.clone() })
    }

    pub(crate) fn spawn(self: &Arc<Self>) {
        self.base.spawn_periodic("access-history", self, POLL, (), |this, ()| {
            Box::pin(this.run_while_unsealed())
        });
    }

    /// Makes every member commit its pending history, and returns the names of those that did.
    pub(crate) async fn flush_members(&self) -> Vec<String> {
        let Phase::Unsealed(running, core) = self.base.phase() else { return Vec::new() };
        let link = self.link(&running, &core);
        let flushes = running.raft.status().members.into_iter().map(|view| async move {
            let target = Target { node_id: view.member.node_id, member: view.member };
            let flushed = self.base.ports.within(WAIT_MAX, link.flush_member(&target)).await;
            matches!(flushed, Ok(Ok(()))).then_some(target.member.name)
        });
        join_all(flushes).await.into_iter().flatten().collect()
    }

    /// Commits the last batches before a shutdown.
    pub(crate) async fn close(&self) {
        if let Phase::Unsealed(running, core) = self.base.phase() {
            self.flush_last(&core, self.link(&running, &core), CLOSE_WAITS_MAX).await;
        }
    }

    async fn run_while_unsealed(&self) {
        let Phase::Unsealed(running, core) = self.base.phase() else { return };
        let link = self.link(&running, &core);
        // Without the file, the gap of a crash only starts earlier.
        if let Ok(idle) = std::fs::read(self.base.config.storage.path.join(IDLE_FILE)) {
            core.history().resume(&idle).await;
        }
        tokio::select! {
            biased;
            () = self.base.wait_for_phase(|phase| !phase.has_core(&core)) => {}
            () = self.keep_flushing(link) => {}
            () = self.keep_compacting(link) => {}
            () = self.keep_noting_idleness(&core) => {}
        }
        match self.base.phase() {
            // A sealed leader accepts no commands, so trying would only keep its keys in memory.
            Phase::Sealed(running) if running.raft.leads() => {}
            Phase::Sealed(running) => self.flush_last(&core, self.link(&running, &core), 1).await,
            Phase::Unsealed(running, new) => {
                self.flush_last(&core, self.link(&running, &new), 1).await
            }
            _ => {}
        }
    }

    async fn keep_flushing(&self, link: Link<'_>) {
        loop {
            if let Err(error) = link.flush(Flush::IfDue).await {
                tracing::debug!(%error, "the access history was not committed");
            }
            pause(&*self.base.ports.clock, POLL).await;
        }
    }

    /// Keeps in a file how long the node has had nothing to send. The file is not synced, because
    /// an older content is still true.
    async fn keep_noting_idleness(&self, core: &Core) {
        loop {
            pause(&*self.base.ports.clock, IDLE_POLL).await;
            let Some(idle) = core.history().idle() else { continue };
            let path = self.base.config.storage.path.join(IDLE_FILE);
            let write = move || {
                let mut options = std::fs::OpenOptions::new();
                options.write(true).create(true).truncate(true);
                #[cfg(unix)]
                std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
                options.open(path)?.write_all(&idle)
            };
            if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
                tracing::debug!(%error, "cannot write {IDLE_FILE}");
            }
        }
    }

    async fn keep_compacting(&self, Link { running, core, .. }: Link<'_>) {
        let mut failures = FailureStreak::default();
        loop {
            pause(&*self.base.ports.clock, failures.delay(COMPACTION_POLL)).await;
            if running.raft.leads() {
                let members = running.raft.status().members;
                let names = Vec::from_iter(members.into_iter().map(|view| view.member.name));
                let outcome = core.history().maintain(&names).await;
                failures.report("access history compaction", &outcome);
            }
        }
    }

    /// Retries, because this node may have just transferred leadership. If it fails, the history
    /// shows a gap.
    async fn flush_last(&self, core: &Core, link: Link<'_>, waits: usize) {
        let progressed = AtomicBool::new(false);
        let deliver =
            |batch| link.deliver(batch).inspect_ok(|()| progressed.store(true, Ordering::Relaxed));
        let flushed = async {
            while core.history().flush(Flush::Last, &deliver).await.is_err() {
                self.base.ports.clock.sleep(POLL).await;
            }
        };
        if !run_while_progressing(&self.base.ports, flushed, &progressed, waits).await {
            tracing::info!("the last access history was not committed in time, and may have a gap");
        }
    }

    fn link<'a>(&'a self, running: &'a Running, core: &'a Core) -> Link<'a> {
        Link { transport: &self.transport, running, core }
    }
}

/// Gives `work` up to `waits` periods of [`LAST_WAIT_MAX`], as long as it sets `progressed` in each.
/// Returns whether it finished.
async fn run_while_progressing(
    ports: &Ports,
    work: impl Future<Output = ()>,
    progressed: &AtomicBool,
    waits: usize,
) -> bool {
    let mut work = pin!(work);
    for _ in 0..waits {
        let is_done = ports.within(LAST_WAIT_MAX, work.as_mut()).await.is_ok();
        if is_done || !progressed.swap(false, Ordering::Relaxed) {
            return is_done;
        }
    }
    false
}

const POLL: Duration = Duration::from_millis(100);
const IDLE_POLL: Duration = Duration::from_secs(2);
const IDLE_FILE: &str = "history-idle";
const COMPACTION_POLL: Duration = Duration::from_secs(1);
/// Short, because a sealed node's keys stay in memory meanwhile.
const LAST_WAIT_MAX: Duration = Duration::from_secs(1);
/// Thousands of namespaces, or a distant leader, need several seconds. Docker kills after ten.
const CLOSE_WAITS_MAX: usize = 6;

#[cfg(test)]
mod tests {
    use super::*;

    /// How many batches with these durations are committed.
    async fn committed(batches_ms: &[u64], waits: usize) -> usize {
        let (ports, progressed, mut count) = (conclave_system::ports(), AtomicBool::new(false), 0);
        let work = async {
            for ms in batches_ms {
                ports.clock.sleep(Duration::from_millis(*ms)).await;
                progressed.store(true, Ordering::Relaxed);
                count += 1;
            }
        };
        let is_done = run_while_progressing(&ports, work, &progressed, waits).await;
        assert_eq!(is_done, count == batches_ms.len());
        count
    }

    #[tokio::test(start_paused = true)]
    async fn a_shutdown_waits_for_slow_batches_but_not_for_a_lost_leader() {
        assert_eq!(committed(&[700; 5], CLOSE_WAITS_MAX).await, 5);
        assert_eq!(committed(&[700; 50], CLOSE_WAITS_MAX).await, 8);
        assert_eq!(committed(&[700, 3000], CLOSE_WAITS_MAX).await, 1);
        assert_eq!(committed(&[700; 5], 1).await, 1);
    }
}
