//! Background work that reacts to Raft, the disk and the keyring, and maintains the core.

mod halt;
mod leases;
mod scans;
mod sync;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use conclave_barrier::ledger::Ledger as _;
use conclave_core::Core;
use conclave_seal::share_recipient;

use crate::base::Base;
use crate::failure_streak::FailureStreak;
use crate::metrics::Metrics;
use crate::phase::Phase;
use crate::readiness::ReadinessReporter;
use crate::replica::Replica;
use crate::running::Running;
use crate::status::StatusReporter;
use crate::unseal::Unsealer;

/// Makes the phase changes that no client requests: starting Raft, auto-unseal, quarantine, halting
/// on a full disk, and sealing when the root key no longer decrypts the keyring.
pub(crate) struct Housekeeper {
    base: Arc<Base>,
    metrics: Metrics,
    replica: Arc<Replica>,
    unsealer: Arc<Unsealer>,
    readiness: Arc<ReadinessReporter>,
    status: Arc<StatusReporter>,
    /// When the store was last reopened after a halt, on the monotonic clock.
    reopened_at: Mutex<Option<Duration>>,
}

/// The conditions that have already been logged, so that each is logged only once.
#[derive(Default)]
struct Logged {
    maintenance: FailureStreak,
    pause_cause: Option<&'static str>,
    clock_hold: bool,
    mlock_failure: bool,
}

impl Housekeeper {
    pub(crate) fn new(
        base: &Arc<Base>,
        metrics: &Metrics,
        replica: &Arc<Replica>,
        unsealer: &Arc<Unsealer>,
        readiness: &Arc<ReadinessReporter>,
        status: &Arc<StatusReporter>,
    ) -> Arc<Self> {
        Arc::new(Self {
            base: base.clone(),
            metrics: metrics.clone(),
            replica: replica.clone(),
            unsealer: unsealer.clone(),
            readiness: readiness.clone(),
            status: status.clone(),
            reopened_at: Mutex::default(),
        })
    }

    /// Runs the start-up handshake of a starting node, and then tries to unseal it.
    pub(crate) fn spawn_handshake(self: &Arc<Self>) {
        let this = self.clone();
        let handshake = async move {
            if this.replica.run_handshake().await {
                this.unsealer.try_auto_unseal().await;
            }
        };
        self.base.ports.spawn.spawn("handshake", Box::pin(handshake));
    }

    pub(crate) fn spawn(self: &Arc<Self>) {
        let logged = Logged::default();
        self.base.spawn_periodic("housekeeping", self, INTERVAL, logged, |this, logged| {
            Box::pin(async move {
                this.run_round(&mut logged.maintenance).await;
                this.report_pause(&mut logged.pause_cause);
                this.report_clock_hold(&mut logged.clock_hold);
                report_mlock_failures(&mut logged.mlock_failure);
            })
        });
        leases::spawn(&self.base);
        sync::spawn(&self.base);
        scans::spawn(&self.base, self.metrics.clone());
    }

    async fn run_round(self: &Arc<Self>, maintenance: &mut FailureStreak) {
        self.reopen_if_deadlocked().await;
        match self.base.phase() {
            Phase::Uninitialized | Phase::Starting(_) | Phase::Quarantined(_) => {
                self.metrics.upkeep();
            }
            Phase::Halted(halted) => {
                self.metrics.upkeep();
                self.resume_if_space_is_free(halted).await;
            }
            Phase::Sealed(running) => {
                self.check_replica(&running, true).await;
                self.unsealer.try_auto_unseal().await;
            }
            Phase::Unsealed(running, core) => {
                self.check_replica(&running, false).await;
                self.readiness.report_if_changed(&running);
                self.maintain_core(running, &core, maintenance).await;
            }
        }
    }

    /// Reacts to storage failures, membership changes and divergence, and updates the gauges.
    async fn check_replica(&self, running: &Arc<Running>, sealed: bool) {
        let status = running.raft.status();
        self.status.observe_leadership(&status);
        if let Some(reason) = &status.fatal {
            self.halt_or_fail(running, format!("Raft has stopped: {reason}")).await;
        } else if running.store.flush_fails() && !self.replica.space().is_full() {
            self.halt_or_fail(running, "the state machine cannot be written".to_owned()).await;
        }
        self.replica.disconnect_former_members(&status);
        self.metrics.upkeep();
        metrics::gauge!("conclave_core_sealed").set(f64::from(u8::from(sealed)));
        metrics::gauge!("conclave_state_engine_bytes").set(running.state.engine_bytes() as f64);
        metrics::gauge!("conclave_state_live_bytes").set(running.state.live_bytes() as f64);
        if let Ok(record) = running.seal_record() {
            let shares = share_recipient(&record).map_or(0, |recipient| recipient.shares);
            metrics::gauge!("conclave_seal_key_shares").set(f64::from(shares));
        }
        self.replica.quarantine_if_required(running).await;
    }

    async fn maintain_core(
        &self,
        running: Arc<Running>,
        core: &Arc<Core>,
        maintenance: &mut FailureStreak,
    ) {
        let view = running.ledger.view();
        if let Err(error) = core.barrier().refresh_keys(view.as_ref()) {
            tracing::error!(%error, "this node's root key no longer decrypts the keyring");
            let transition = self.base.lock_transition().await;
            if self.base.phase().has_core(core) {
                self.unsealer.seal(&transition, running, "its root key is no longer the cluster's");
            }
            return;
        }
        core.trim_engine_cache();
        conclave_core::internal::managed_keys::probe(core.kernel());
        if let Err(error) = core.forget_sealed_namespaces() {
            tracing::warn!(%error, "the namespaces cannot be read");
        }
        if running.raft.status().is_leader {
            maintenance.report("storage maintenance", &core.maintain().await);
        }
    }

    /// Sets the gauge for a clock hold, and logs when one begins or ends.
    fn report_clock_hold(&self, logged: &mut bool) {
        if self.base.phase().running().is_none() {
            return;
        }
        let hold = self.base.clock_status().clock_hold;
        metrics::gauge!("conclave_clock_hold").set(f64::from(u8::from(hold.is_some())));
        match (std::mem::replace(logged, hold.is_some()), hold) {
            (false, Some(hold)) => tracing::warn!(
                from = hold.from,
                to = hold.to,
                remaining_seconds = hold.remaining_seconds,
                "clock hold: the cluster time has jumped, so nothing that expires is erased or \
                 revoked. If the time is right, run `conclave operator clock confirm`; if not, \
                 correct the clocks and run `conclave operator clock set-back`"
            ),
            (true, None) => tracing::info!("the clock hold has ended"),
            _ => {}
        }
    }

    /// Sets the gauge for a paused cluster, and logs the cause of the pause when it changes.
    fn report_pause(&self, logged: &mut Option<&'static str>) {
        let Some(pause) = self.base.pause() else { return };
        metrics::gauge!("conclave_core_paused").set(f64::from(u8::from(pause.is_paused())));
        match pause.cause() {
            cause if cause == *logged => {}
            Some(_) if pause.is_drill() => {
                tracing::warn!("the cluster is a drill or rehearsal, and calls no external system");
            }
            Some(cause) => tracing::warn!(
                cause,
                "the cluster is paused: revocations, rotations and scheduled backups wait for \
                 `conclave operator resume`"
            ),
            None => tracing::info!("the cluster has resumed"),
        }
        if pause.is_copy() && pause.cause() != *logged && self.base.config.audit.devices.is_empty()
        {
            tracing::warn!(
                "this node's configuration has no audit device; if the original cluster had an audit \
                 log, check `conclave audit list` on this node before clients use it"
            );
        }
        *logged = pause.cause();
    }
}

/// Counts the keys that could not be locked in memory, and logs the first failure.
fn report_mlock_failures(logged: &mut bool) {
    let failures = conclave_memory::allocations_unlocked();
    metrics::counter!("conclave_mlock_failures_total").absolute(failures);
    if failures > 0 && !std::mem::replace(logged, true) {
        tracing::warn!(
            "mlock failed, so keys may be written to swap; raise RLIMIT_MEMLOCK (`LimitMEMLOCK=` in \
             systemd), grant CAP_IPC_LOCK, or disable swap"
        );
    }
}

const INTERVAL: Duration = Duration::from_millis(250);
