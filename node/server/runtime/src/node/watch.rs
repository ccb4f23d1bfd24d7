//! Background work of a node: joining, unsealing by itself, following the keyring, noticing the end.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_barrier::ledger::Ledger;

use super::Node;
use super::phase::Phase;
use super::setbacks::Setbacks;

impl Node {
    /// Starts what runs beside requests. Each task ends when the node is dropped.
    pub(super) fn spawn_background(self: &Arc<Self>) {
        let node = self.clone();
        let joining = async move { node.join_configured_peers().await };
        self.ports.spawn.spawn("join", Box::pin(joining));

        self.spawn_credential_renewal();
        self.spawn_seal_checks();
        self.spawn_greeting();
        self.spawn_anchoring();
        self.spawn_announcing();
        self.spawn_autopilot();
        self.spawn_backup_schedules();
        self.spawn_first_start();

        let node = Arc::downgrade(self);
        let clock = self.ports.clock.clone();
        let housekeeping = async move {
            let (mut setbacks, mut mlock_reported) = (Setbacks::default(), false);
            let mut pause_logged = None;
            while let Some(node) = node.upgrade() {
                node.keep_house(&mut setbacks).await;
                node.report_pause(&mut pause_logged);
                report_mlock_failures(&mut mlock_reported);
                drop(node);
                clock.sleep(HOUSEKEEPING_INTERVAL).await;
            }
        };
        self.ports.spawn.spawn("housekeeping", Box::pin(housekeeping));

        let node = Arc::downgrade(self);
        let clock = self.ports.clock.clone();
        let leases = async move {
            let mut setbacks = Setbacks::default();
            while let Some(node) = node.upgrade() {
                let more = node.tend_leases(&mut setbacks).await;
                drop(node);
                if !more {
                    clock.sleep(setbacks.pause(LEASES_INTERVAL)).await;
                }
            }
        };
        self.ports.spawn.spawn("leases", Box::pin(leases));
    }

    /// One round of the leader's work on leases, apart from other upkeep: neither waits for the
    /// other. Whether there is more of it at once.
    async fn tend_leases(&self, setbacks: &mut Setbacks) -> bool {
        let core = match self.phase() {
            Phase::Unsealed(running, core) if running.raft.status().is_leader => core,
            _ => {
                *setbacks = Setbacks::default();
                // Only the leader counts them.
                metrics::gauge!("conclave_lease_revocations_pending").set(0.0);
                metrics::gauge!("conclave_lease_revocations_failing").set(0.0);
                return false;
            }
        };
        let outcome = core.tend_leases().await;
        setbacks.tell("lease revocation", &outcome);
        outcome.unwrap_or(false)
    }

    /// Asks the peers whether this node may take part, where it does not know yet.
    pub(super) fn spawn_greeting(&self) {
        let node = self.me();
        let greeting = async move { node.greet_peers().await };
        self.ports.spawn.spawn("greeting", Box::pin(greeting));
    }

    /// One round of what must happen now and then, whatever else goes on.
    async fn keep_house(&self, setbacks: &mut Setbacks) {
        match self.phase() {
            Phase::Alone | Phase::Greeting(_) | Phase::Out(_) => self.metrics.upkeep(),
            Phase::Halted(halted) => {
                self.metrics.upkeep();
                self.go_on_with_space(halted).await;
            }
            Phase::Sealed(running) => {
                self.look_after(&running, true).await;
                self.put_out_if_told(&running).await;
                self.try_auto_unseal().await;
            }
            Phase::Unsealed(running, core) => {
                self.look_after(&running, false).await;
                self.put_out_if_told(&running).await;
                self.follow_space(&running);
                let view = running.ledger.view();
                if let Err(error) = core.barrier().follow(view.as_ref()) {
                    tracing::error!(%error, "this node's root key no longer decrypts the keyring");
                    let _one = self.transition.lock().await;
                    if matches!(self.phase(), Phase::Unsealed(_, now) if Arc::ptr_eq(&now, &core)) {
                        self.seal_now(running, "its root key is no longer the cluster's");
                    }
                    return;
                }
                core.trim_engine_cache();
                if let Err(error) = core.forget_sealed_namespaces() {
                    tracing::warn!(%error, "the namespaces cannot be read");
                }
                if running.raft.status().is_leader {
                    setbacks.tell("storage maintenance", &core.maintain().await);
                }
            }
        }
    }

    /// Tells consensus when the disk or the audit log takes nothing, and when it does again.
    fn follow_space(&self, running: &Arc<super::Running>) {
        let full = self.has_no_space();
        if self.told_full.load(Ordering::Acquire) == full {
            return;
        }
        // Whoever changes the phase now tells it too, or this runs again.
        let Ok(_one) = self.transition.try_lock() else { return };
        if matches!(self.phase(), Phase::Unsealed(now, _) if Arc::ptr_eq(&now, running)) {
            self.tell_readiness(running);
        }
    }

    /// Ends the process where consensus has ended by itself, since only a fresh start re-reads the
    /// disk; closes connections to nodes that are members no more; keeps the gauges fresh.
    async fn look_after(&self, running: &Arc<super::Running>, sealed: bool) {
        let status = running.raft.status();
        self.leads_since(&status);
        if let Some(reason) = status.fatal {
            self.halt_or_end(running, format!("Raft has stopped: {reason}")).await;
        } else if running.opened.state_fails() && !self.space.is_full() {
            self.halt_or_end(running, "the state machine cannot be written".to_owned()).await;
        }
        let members: Vec<_> = status.members.iter().map(|view| view.member.node_id).collect();
        if !members.is_empty() {
            self.transport.retain(&members);
        }
        self.metrics.upkeep();
        metrics::gauge!("conclave_core_sealed").set(f64::from(u8::from(sealed)));
        metrics::gauge!("conclave_state_engine_bytes").set(running.state.engine_bytes() as f64);
    }
}

/// Counts the keys that could not be locked in memory, and logs the first failure.
fn report_mlock_failures(reported: &mut bool) {
    let failures = conclave_memory::allocations_unlocked();
    metrics::counter!("conclave_mlock_failures_total").absolute(failures);
    if failures > 0 && !std::mem::replace(reported, true) {
        tracing::warn!(
            "mlock failed, so keys may be written to swap; raise RLIMIT_MEMLOCK (`LimitMEMLOCK=` in \
             systemd), grant CAP_IPC_LOCK, or disable swap"
        );
    }
}

const HOUSEKEEPING_INTERVAL: Duration = Duration::from_millis(250);

/// How often the leader looks for leases that have ended.
const LEASES_INTERVAL: Duration = Duration::from_millis(100);
