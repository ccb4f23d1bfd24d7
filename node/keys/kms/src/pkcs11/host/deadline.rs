//! Ends the process if a call to the library does not return. Nothing else can free its thread.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use conclave_ports::Ports;
use conclave_supervisor::internal::exit_as_hung;

use crate::pkcs11::lock;

/// Limits a call until it is dropped.
pub(super) struct Deadline(u64);

/// The last ID, and the ticks that each call has left. Ticks are counted rather than timed, so a
/// suspended machine ends nothing.
static RUNNING: Mutex<(u64, BTreeMap<u64, Remaining>)> = Mutex::new((0, BTreeMap::new()));

struct Remaining {
    ticks: u128,
    is_slow: bool,
}

impl Deadline {
    pub(super) fn after(limit: Duration) -> Self {
        let ticks = limit.as_millis() / TICK.as_millis();
        let (last_id, running) = &mut *lock(&RUNNING);
        *last_id += 1;
        running.insert(*last_id, Remaining { ticks, is_slow: limit > CALL_TIME_MAX });
        Self(*last_id)
    }
}

impl Drop for Deadline {
    fn drop(&mut self) {
        lock(&RUNNING).1.remove(&self.0);
    }
}

/// Many tokens do one thing at a time, so other calls do not age while a slow one runs.
pub(super) async fn enforce(ports: Ports) {
    loop {
        ports.clock.sleep(TICK).await;
        let (_, running) = &mut *lock(&RUNNING);
        let has_slow_call = running.values().any(|call| call.is_slow);
        for call in running.values_mut().filter(|call| call.is_slow == has_slow_call) {
            call.ticks = call.ticks.checked_sub(1).unwrap_or_else(|| exit_as_hung());
        }
    }
}

/// Less than the node waits, so that the caller learns the cause.
pub(super) const CALL_TIME_MAX: Duration = Duration::from_secs(7);
/// For loading and initializing the library, and the login. It outlasts the call that began it.
pub(super) const CONNECTION_TIME_MAX: Duration = Duration::from_secs(30);
pub(super) const GENERATION_TIME_MAX: Duration = Duration::from_secs(120);
const TICK: Duration = Duration::from_millis(250);
