//! The simulated environment: clocks, randomness, processes, disks, power, the network, and an
//! external system that stores leased credentials.

mod clock;
mod damage;
mod disk;
mod external;
mod network;
mod power;
mod process;
mod rng;
mod runtime;

use std::sync::atomic::AtomicI64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use conclave_ports::Ports;

pub(crate) use clock::{BootTime, SimClock};
pub(crate) use damage::{Damage, copy_of};
pub(crate) use disk::{DiskActivity, DiskFaults, SimDisk, SimEngine};
pub(crate) use external::ExternalSystem;
pub(crate) use network::{CLIENT, Endpoint, Link, Network, Origin, PeerLinks};
pub(crate) use power::{CrashPoint, Power, PowerCut};
pub(crate) use process::Process;
pub(crate) use rng::{Prng, SimRng};
pub(crate) use runtime::NodeRuntime;

use crate::coverage::Coverage;
use crate::invariants::Violation;
use crate::trace::Trace;
use process::WeakProcess;

/// The state that all parts of one run share.
pub(crate) struct World {
    pub(crate) clock: SimClock,
    pub(crate) trace: Trace,
    pub(crate) power: Power,
    pub(crate) external: Arc<ExternalSystem>,
    /// The random stream for the duration of blocking work.
    rng: Mutex<Prng>,
    processes: Mutex<Vec<WeakProcess>>,
    coverage: Mutex<Coverage>,
    violation: Mutex<Option<Violation>>,
}

impl World {
    /// **Must be called inside the runtime**, because it starts the clock.
    pub(crate) fn new(seed: u64, keep_lines: bool) -> Arc<Self> {
        let clock = SimClock::start();
        Arc::new(Self {
            trace: Trace::new(keep_lines),
            external: ExternalSystem::new(clock.clone(), seed),
            clock,
            power: Power::default(),
            rng: Mutex::new(Prng::new(seed, 6)),
            processes: Mutex::default(),
            coverage: Mutex::default(),
            violation: Mutex::default(),
        })
    }

    /// Adds a line to the trace.
    pub(crate) fn event(&self, text: impl std::fmt::Display) {
        self.trace.event(self.clock.elapsed(), text);
    }

    /// Updates the coverage counters.
    pub(crate) fn count(&self, count: impl FnOnce(&mut Coverage)) {
        count(&mut lock(&self.coverage));
    }

    /// The coverage so far.
    pub(crate) fn coverage(&self) -> Coverage {
        lock(&self.coverage).clone()
    }

    /// Records a violation. Only the first is kept, and it ends the run.
    pub(crate) fn report(&self, violation: Violation) {
        let mut first = lock(&self.violation);
        if first.is_none() {
            self.event(format_args!("VIOLATION {violation}"));
            *first = Some(violation);
        }
    }

    /// Records the violation if a check failed.
    pub(crate) fn check(&self, result: Result<(), Violation>) {
        if let Err(violation) = result {
            self.report(violation);
        }
    }

    /// The first violation.
    pub(crate) fn violation(&self) -> Option<Violation> {
        lock(&self.violation).clone()
    }

    /// Kills every process, because the power failed at `point`.
    fn kill_all(&self, point: CrashPoint) {
        self.event(format_args!("the power fails: {point:?}"));
        lock(&self.processes)
            .iter()
            .filter_map(WeakProcess::upgrade)
            .for_each(|process| process.kill());
    }

    /// Registers a new process, so that a power cut kills it.
    fn register_process(&self, process: WeakProcess) {
        let mut processes = lock(&self.processes);
        processes.retain(|process| process.upgrade().is_some());
        processes.push(process);
    }

    fn blocking_time(&self) -> Duration {
        let mut rng = lock(&self.rng);
        let slow = rng.chance(100);
        if slow { rng.duration(20_000, 400_000) } else { rng.duration(500, 20_000) }
    }
}

/// Locks `mutex` and ignores poisoning, because the panicking task reports its own panic.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The message of a panic, or an empty string if its payload is not a string.
pub(crate) fn panic_message(payload: &(dyn std::any::Any + Send)) -> String {
    let message = payload.downcast_ref::<&str>().map(ToString::to_string);
    message.or_else(|| payload.downcast_ref::<String>().cloned()).unwrap_or_default()
}

/// The ports of one process: its machine's clocks, a seeded random source, and its task spawner.
pub(crate) fn ports(
    world: &World,
    seed: u64,
    (wall_offset_ms, boot_time): (Arc<AtomicI64>, BootTime),
    process: &Process,
) -> Ports {
    Ports {
        clock: Arc::new(world.clock.on_machine(wall_offset_ms, boot_time)),
        rng: Arc::new(SimRng::new(seed)),
        spawn: Arc::new(process.clone()),
    }
}
