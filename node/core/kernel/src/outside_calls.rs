//! Lets the calls to external systems finish before a planned change of leader, or a restore.
//!
//! Work that may change an external system has a [`Pass`] from before the call until its result is
//! committed. A [`Hold`] stops new passes, and a hand-over waits for the existing ones.
//!
//! While it waits for slow mounts, only those are held, so one tenant does not delay the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use conclave_barrier::Barrier;
use conclave_barrier::ledger::{Ledger, LedgerError};
use conclave_mount::Computed;
use conclave_ports::Ports;

use crate::{Error, ErrorCode, errors};

/// Counts a node's running outside calls by mount ID.
#[derive(Clone)]
pub struct OutsideCalls {
    state: Arc<Mutex<State>>,
    ledger: Arc<dyn Ledger>,
    ports: Ports,
}

type Mounts = BTreeSet<Vec<u8>>;

#[derive(Default)]
struct State {
    running: BTreeMap<Vec<u8>, usize>,
    /// The mounts that each hand-over holds; `None` stands for all.
    holds: BTreeMap<u64, Option<Mounts>>,
    /// Whether the node is stopping or sealing.
    is_closed: bool,
}

/// Delays a hand-over until it is dropped.
#[must_use]
pub struct Pass {
    state: Arc<Mutex<State>>,
    mount: Vec<u8>,
}

/// Keeps new outside calls from starting until it is dropped.
#[must_use]
pub struct Hold {
    state: Arc<Mutex<State>>,
    id: u64,
}

impl OutsideCalls {
    pub(crate) fn new(barrier: &Barrier, ports: Ports) -> Self {
        Self { state: Arc::default(), ledger: barrier.ledger().clone(), ports }
    }

    /// A pass for background work; `None` during a hand-over.
    pub fn try_pass(&self, mount: &[u8]) -> Option<Pass> {
        let mut state = lock(&self.state);
        (!state.is_closed && !state.is_held(mount)).then(|| self.count(&mut state, mount))
    }

    /// A pass for work that has begun, and so cannot move to another leader.
    pub fn force_pass(&self, mount: &[u8]) -> Pass {
        self.count(&mut lock(&self.state), mount)
    }

    /// Gives a request a pass for the rest of its run.
    ///
    /// # Errors
    /// `NoLeader` after waiting for a hand-over. The node then runs the request again on whichever
    /// node leads. The wait leaves half of `time_limit` for the call.
    pub(crate) async fn admit(
        &self,
        request: &Computed,
        mount: &[u8],
        time_limit: Duration,
    ) -> Result<(), Error> {
        if request.keeps::<Pass>() {
            return Ok(());
        }
        if let Some(pass) = self.try_pass(mount).filter(|_| !self.ledger.follows()) {
            request.keep(pass);
            return Ok(());
        }
        let is_over = Box::pin(self.wait(time_limit / 2, |state| !state.is_held(mount))).await;
        if self.ledger.follows() || is_over && !lock(&self.state).is_closed {
            return Err(errors::from_ledger(LedgerError::NotLeader));
        }
        Err(Self::refusal())
    }

    pub(crate) fn refusal() -> Error {
        let message = "the leader is handing over, stopping or restoring a backup, and nothing was \
                       executed; try again";
        Error::new(ErrorCode::Unavailable, message)
    }

    /// Holds new calls, and waits for the running ones. After `limit`, it gives up on the slow mounts
    /// and waits [`LAST_WAIT_MAX`] for the others.
    pub(crate) async fn drain(&self, limit: Duration) -> Hold {
        let (hold, clock) = (Hold::new(&self.state), &self.ports.clock);
        let (deadline, mut slow) = (clock.monotonic() + limit, Mounts::new());
        while !self.wait(QUICK_TIME_MAX, |state| state.running.is_empty()).await {
            slow.extend(lock(&self.state).running.keys().cloned());
            tracing::info!(mounts = slow.len(), "the hand-over waits for outside calls");
            hold.cover(Some(slow.clone()));
            let left = deadline.saturating_sub(clock.monotonic());
            self.wait(left, |state| !state.running.keys().any(|id| slow.contains(id))).await;
            hold.cover(None);
            if clock.monotonic() >= deadline {
                let only_slow = |state: &State| state.running.keys().all(|id| slow.contains(id));
                self.wait(LAST_WAIT_MAX, only_slow).await;
                break;
            }
        }
        let calls: usize = lock(&self.state).running.values().sum();
        if calls > 0 && clock.monotonic() >= deadline {
            metrics::counter!("conclave_hand_over_timeouts_total").increment(1);
            tracing::warn!(
                calls,
                "outside calls outlast the hand-over; see `conclave lease unknown`"
            );
        }
        hold
    }

    /// Waits until `is_done` or until another node leads. Returns `false` on a timeout.
    async fn wait(&self, limit: Duration, is_done: impl Fn(&State) -> bool) -> bool {
        let deadline = self.ports.clock.monotonic() + limit;
        while !self.ledger.follows() && !is_done(&lock(&self.state)) {
            if self.ports.clock.monotonic() >= deadline {
                return false;
            }
            self.ports.clock.sleep(POLL).await;
        }
        true
    }

    fn count(&self, state: &mut State, mount: &[u8]) -> Pass {
        *state.running.entry(mount.to_vec()).or_default() += 1;
        Pass { state: self.state.clone(), mount: mount.to_vec() }
    }
}

impl State {
    fn is_held(&self, mount: &[u8]) -> bool {
        self.holds.values().any(|held| held.as_ref().is_none_or(|held| held.contains(mount)))
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        let running = &mut lock(&self.state).running;
        match running.get_mut(&self.mount) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = running.remove(&self.mount),
        }
    }
}

impl Hold {
    fn new(state: &Arc<Mutex<State>>) -> Self {
        let holds = &mut lock(state).holds;
        let id = holds.last_key_value().map_or(0, |(id, _)| id + 1);
        holds.insert(id, None);
        Self { state: state.clone(), id }
    }

    /// Refuses outside calls even after the hold has ended, because the node is stopping or sealing.
    pub fn make_final(&self) {
        lock(&self.state).is_closed = true;
    }

    fn cover(&self, mounts: Option<Mounts>) {
        lock(&self.state).holds.insert(self.id, mounts);
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        lock(&self.state).holds.remove(&self.id);
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A mount is slow if its calls take longer than this to finish.
const QUICK_TIME_MAX: Duration = Duration::from_secs(1);
const LAST_WAIT_MAX: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(20);
