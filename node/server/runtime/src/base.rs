//! What every service of a node shares: the configuration, the *ports* (clock, randomness and task
//! spawner) and the lifecycle phase.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use conclave_barrier::ledger::Ledger as _;
use conclave_core::internal::clock::{self, CLOCK_SPREAD_MS_MAX};
use conclave_core::{Core, Error, ErrorCode, Pause, format_time};
use conclave_ports::{Clock, Ports};
use conclave_routes::status;
use futures::future::BoxFuture;
use tokio::sync::{Mutex, MutexGuard, watch};

use crate::config::NodeConfig;
use crate::errors;
use crate::phase::Phase;
use crate::process_check::ProcessCheck;

/// The state that all services share. State that only some of them need belongs in a service.
pub(crate) struct Base {
    pub(crate) config: NodeConfig,
    pub(crate) ports: Ports,
    pub(crate) process_check: ProcessCheck,
    phase: RwLock<Phase>,
    phase_changed: watch::Sender<()>,
    transition: Mutex<()>,
    /// Set while the `initialize` requests run.
    initializing: AtomicBool,
    /// The reason why the process must exit, once there is one.
    fatal_error: watch::Sender<Option<String>>,
}

/// The guard of the lock that serializes phase changes. A function with such a parameter runs under
/// that lock.
pub(crate) type Transition<'a> = MutexGuard<'a, ()>;

impl Base {
    pub(crate) fn new(config: NodeConfig, ports: Ports) -> Arc<Self> {
        Arc::new(Self {
            config,
            ports,
            process_check: ProcessCheck::default(),
            phase: RwLock::new(Phase::Uninitialized),
            phase_changed: watch::Sender::new(()),
            transition: Mutex::new(()),
            initializing: AtomicBool::new(false),
            fatal_error: watch::Sender::new(None),
        })
    }

    pub(crate) fn node_name(&self) -> &str {
        self.config.storage.node_name.as_str()
    }

    pub(crate) fn retry_join_addresses(&self) -> Vec<String> {
        let peers = &self.config.storage.retry_join;
        peers.iter().map(|peer| peer.leader_cluster_addr.to_string()).collect()
    }

    pub(crate) fn make_request_id(&self) -> String {
        uuid::Builder::from_random_bytes(self.ports.random()).into_uuid().to_string()
    }

    pub(crate) fn phase(&self) -> Phase {
        self.inspect_phase(Phase::clone)
    }

    /// Saves a clone, whose reference counts all threads contend for. **`inspect` runs under the
    /// phase's lock**, so it must not block or read the phase again.
    pub(crate) fn inspect_phase<T>(&self, inspect: impl FnOnce(&Phase) -> T) -> T {
        inspect(&self.phase.read().expect("no code panics while it holds the phase"))
    }

    /// The core of an unsealed node. Hold it only briefly: it keeps the keys in memory after
    /// sealing.
    pub(crate) fn core(&self) -> Result<Arc<Core>, Error> {
        Ok(self.phase().serving()?.1.clone())
    }

    /// Whether revocations, rotations and scheduled backups are paused. A sealed node can read this
    /// too. `None` if Raft is not running or the read fails.
    pub(crate) fn pause(&self) -> Option<Pause> {
        Pause::load(self.phase().running()?.ledger.view().as_ref()).ok()
    }

    /// Whether the cluster is a drill or rehearsal. It works before Raft starts.
    pub(crate) fn is_drill(&self) -> bool {
        let view = self.phase().store().map(|store| crate::ledger::view_of(&store.state));
        view.is_some_and(|view| Pause::load(view.as_ref()).is_ok_and(Pause::is_drill))
    }

    /// The hold after a jump of the cluster time, and this node's skew. A sealed node knows them too.
    pub(crate) fn clock_status(&self) -> status::Clock {
        let phase = self.phase();
        let Some(running) = phase.running() else { return status::Clock::default() };
        let (view, now_ms) = (running.ledger.view(), running.raft.cluster_time_ms());
        let clock_hold = clock::hold(&*view).ok().flatten().map(|hold| status::ClockHold {
            from: format_time(hold.trusted_ms),
            to: format_time(hold.jumped_ms),
            remaining_seconds: hold.ends_ms.saturating_sub(now_ms.unwrap_or(view.stamped_ms()))
                / 1000,
        });
        let skew_ms = now_ms.map(|ms| self.ports.clock.wall_ms().wrapping_sub(ms).cast_signed());
        let skew_ms = skew_ms.filter(|ms| ms.unsigned_abs() > CLOCK_SPREAD_MS_MAX);
        status::Clock { clock_hold, clock_skew_seconds: skew_ms.map(|ms| ms / 1000) }
    }

    /// Serializes changes of phase.
    pub(crate) async fn lock_transition(&self) -> Transition<'_> {
        self.transition.lock().await
    }

    pub(crate) fn try_lock_transition(&self) -> Option<Transition<'_>> {
        self.transition.try_lock().ok()
    }

    /// Changes the phase. The caller holds [`Self::lock_transition`], unless the node is being
    /// opened or closed.
    pub(crate) fn set_phase(&self, phase: Phase) {
        if let Some(running) = phase.running().filter(|_| self.is_tiebreaker()) {
            running.raft.set_tiebreaker();
        }
        *self.phase.write().expect("no code panics while it holds the phase") = phase;
        self.phase_changed.send_replace(());
    }

    pub(crate) async fn wait_for_phase(&self, is_reached: impl Fn(&Phase) -> bool) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.phase_changed.subscribe().wait_for(|()| self.inspect_phase(&is_reached)).await;
    }

    /// Waits up to [`HANDSHAKE_WAIT_MAX`] for the node to finish its start-up check with its peers
    /// and leave [`Phase::Starting`].
    pub(crate) async fn wait_for_handshake(&self) {
        let finished = self.wait_for_phase(|phase| !matches!(phase, Phase::Starting(_)));
        let _ = self.ports.within(HANDSHAKE_WAIT_MAX, finished).await;
    }

    pub(crate) fn set_initializing(&self, initializing: bool) {
        self.initializing.store(initializing, Ordering::Release);
    }

    /// Fails while the `initialize` requests run. A restart would then discard this node's data, so
    /// it must serve no client or peer.
    pub(crate) fn check_not_initializing(&self) -> Result<(), Error> {
        if self.initializing.load(Ordering::Acquire) {
            let message = "this node is running its `initialize` requests; try again";
            return Err(Error::new(ErrorCode::Unavailable, message));
        }
        Ok(())
    }

    pub(crate) fn is_tiebreaker(&self) -> bool {
        self.config.labels.tiebreaker
    }

    /// Fails on a tiebreaker. Call it before a share is accepted or a key is created.
    pub(crate) fn check_may_hold_keys(&self) -> Result<(), Error> {
        if self.is_tiebreaker() { Err(errors::tiebreaker()) } else { Ok(()) }
    }

    /// Makes the node stop with an error. The first reason is kept.
    pub(crate) fn fail(&self, reason: String) {
        self.fatal_error.send_if_modified(|kept| {
            let is_first = kept.is_none();
            kept.get_or_insert(reason);
            is_first
        });
    }

    /// Observes the reason passed to [`Self::fail`].
    pub(crate) fn fatal_error(&self) -> watch::Receiver<Option<String>> {
        self.fatal_error.subscribe()
    }

    /// Spawns a task that runs `round` and sleeps for about `interval`, until `service` is dropped. The
    /// task holds no strong reference while it sleeps. `state` is passed from round to round.
    pub(crate) fn spawn_periodic<S: Send + Sync + 'static, T: Send + 'static>(
        &self,
        name: &'static str,
        service: &Arc<S>,
        interval: Duration,
        mut state: T,
        round: for<'a> fn(&'a Arc<S>, &'a mut T) -> BoxFuture<'a, ()>,
    ) {
        let (service, clock) = (Arc::downgrade(service), self.ports.clock.clone());
        let task = async move {
            while let Some(service) = service.upgrade() {
                round(&service, &mut state).await;
                drop(service);
                pause(&*clock, interval).await;
            }
        };
        self.ports.spawn.spawn(name, Box::pin(task));
    }
}

/// Sleeps between two rounds of a periodic task, until the tick that is nearest to the end of
/// `interval`. Such tasks then share their wake-ups, which cost more than most of their rounds.
pub(crate) async fn pause(clock: &dyn Clock, interval: Duration) {
    clock.sleep(until_tick(clock.monotonic(), interval)).await;
}

fn until_tick(now: Duration, interval: Duration) -> Duration {
    if interval < 2 * TICK {
        return interval;
    }
    let latest = interval + TICK / 2;
    latest.saturating_sub(Duration::from_nanos_u128((now + latest).as_nanos() % TICK.as_nanos()))
}

const TICK: Duration = Duration::from_millis(50);
const HANDSHAKE_WAIT_MAX: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_ends_at_a_tick_near_its_interval() {
        for (now_ms, interval_ms) in (0..200).flat_map(|now| [100, 130, 250].map(|it| (now, it))) {
            let [now, interval] = [now_ms, interval_ms].map(Duration::from_millis);
            let pause = until_tick(now, interval);
            assert!(pause.abs_diff(interval) <= TICK / 2);
            assert_eq!((now + pause).as_millis() % TICK.as_millis(), 0);
        }
        assert_eq!(until_tick(TICK / 3, Duration::ZERO), Duration::ZERO);
    }
}
