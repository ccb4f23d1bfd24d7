//! Recovers from a failed write of the state machine by closing and reopening the store.
//!
//! A storage engine that has hit a full disk keeps failing after space is freed, and an entry that
//! cannot be applied must not be skipped. So the node stops Raft, closes its store and waits for
//! space. It then starts as after a restart, except that it unseals itself if it was unsealed.
//!
//! A node also reopens its store if no snapshot fits, because only a start can then purge the log.

use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use conclave_store::state::EngineKind;

use super::Housekeeper;
use crate::phase::{Halted, Phase};
use crate::running::Running;

impl Housekeeper {
    /// Halts the node until space is freed, if a full disk may have caused the failure. Otherwise,
    /// or if the store was reopened only recently, makes the process exit.
    pub(super) async fn halt_or_fail(&self, running: &Arc<Running>, reason: String) {
        let now = self.base.ports.clock.monotonic();
        let failed_again =
            self.reopened_at().is_some_and(|at| now.saturating_sub(at) < REOPEN_INTERVAL_MIN);
        let may_lack_space = self.replica.space().is_full() || running.store.flush_fails();
        if failed_again || !may_lack_space {
            return self.base.fail(reason);
        }
        self.halt(running, &reason).await;
    }

    /// Closes and reopens the store, if that is the only way to compact it. sled cannot make its
    /// state durable, which that needs.
    pub(super) async fn reopen_if_deadlocked(self: &Arc<Self>) {
        let (space, now) = (self.replica.space(), self.base.ports.clock.monotonic());
        let would_help = space.is_deadlocked()
            && space.free_bytes() >= REOPEN_BYTES_MIN
            && self.base.config.storage.state_engine == EngineKind::Redb
            && self.reopened_at().is_none_or(|at| now.saturating_sub(at) >= REOPEN_INTERVAL_MIN);
        if !would_help {
            return;
        }
        let Some(running) = self.base.phase().running().cloned() else { return };
        self.halt(&running, "no snapshot fits beside the log").await;
        drop(running);
        if let Phase::Halted(halted) = self.base.phase() {
            self.resume(halted).await;
        }
    }

    async fn halt(&self, running: &Arc<Running>, reason: &str) {
        let _transition = self.base.lock_transition().await;
        match self.base.phase() {
            Phase::Unsealed(now, core) if Arc::ptr_eq(&now, running) => {
                self.unsealer.retain_root_key(Some(core.barrier().root_key()));
            }
            Phase::Sealed(now) if Arc::ptr_eq(&now, running) => {}
            _ => return,
        }
        let (cluster_id, node_id) = (running.cluster_id, running.node_id);
        self.base.set_phase(Phase::Halted(Halted { cluster_id, node_id }));
        tracing::error!(reason, "this node closes its files and waits for disk space");
        running.stop().await;
    }

    pub(super) async fn resume_if_space_is_free(self: &Arc<Self>, halted: Halted) {
        if !self.replica.space().is_full() {
            tracing::info!("disk space is available again; resuming");
            self.resume(halted).await;
        }
    }

    async fn resume(self: &Arc<Self>, halted: Halted) {
        {
            let _transition = self.base.lock_transition().await;
            if !matches!(self.base.phase(), Phase::Halted(now) if now.node_id == halted.node_id) {
                return;
            }
            let Some(identity) = self.replica.identity() else { return };
            *self.reopened_at() = Some(self.base.ports.clock.monotonic());
            let replica = self.replica.clone();
            match tokio::task::spawn_blocking(move || replica.open_store(identity)).await {
                Ok(Ok(store)) => self.base.set_phase(Phase::Starting(store)),
                Ok(Err(error)) => return self.base.fail(format!("{error:#}")),
                Err(_) => {
                    return self.base.fail("reopening the data directory panicked".to_owned());
                }
            }
        }
        self.spawn_handshake();
    }

    fn reopened_at(&self) -> MutexGuard<'_, Option<Duration>> {
        self.reopened_at.lock().expect("no code panics while it holds this")
    }
}

/// Closing and opening the store write a little. Without space for that, the node would exit.
const REOPEN_BYTES_MIN: u64 = 4 << 20;
/// A second failure within this time shows that reopening does not help.
const REOPEN_INTERVAL_MIN: Duration = Duration::from_secs(30);
