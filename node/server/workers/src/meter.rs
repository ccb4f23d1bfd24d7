//! Detects *owners* (namespaces, or mounts of the root namespace) whose requests use too much CPU
//! time.
//!
//! A *step* is one poll of a request's future. The CPU time of each long step is added to its
//! owner's *debt*, a leaky bucket that drains at one percent of the elapsed time. An owner is slow
//! while its debt exceeds [`ALLOWANCE`].
//!
//! Reading a thread's CPU time costs a system call, so only *suspects* are measured. An owner
//! becomes a suspect when a step takes long in elapsed time, which preemption can also cause.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use conclave_ports::Clock;
use rustix::time::{ClockId, clock_gettime};

pub(crate) struct Meter {
    clock: Arc<dyn Clock>,
    /// A step that uses more CPU time than this adds to its owner's debt.
    step_max: Duration,
    /// The monotonic time at which each suspect's debt reaches zero.
    suspects: RwLock<BTreeMap<String, Duration>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Fast,
    Suspect,
    Slow,
}

impl Meter {
    pub(crate) fn new(clock: Arc<dyn Clock>, step_max: Duration) -> Self {
        Self { clock, step_max, suspects: RwLock::default() }
    }

    pub(crate) fn verdict(&self, owner: &str) -> Verdict {
        let suspects = self.suspects.read().unwrap_or_else(PoisonError::into_inner);
        let Some(paid_at) = suspects.get(owner).copied() else { return Verdict::Fast };
        match self.clock.monotonic() {
            now if paid_at > now + ALLOWANCE * REPAYMENT_FACTOR => Verdict::Slow,
            now if paid_at + SUSPICION_TIME > now => Verdict::Suspect,
            _ => Verdict::Fast,
        }
    }

    /// Runs `step`. If it takes too long, makes `owner` a suspect or adds to its debt.
    pub(crate) fn run<T>(&self, owner: &str, verdict: Verdict, step: impl FnOnce() -> T) -> T {
        let began = self.clock.monotonic();
        let cpu_before = (verdict != Verdict::Fast).then(|| self.cpu_time_at(began));
        let result = step();
        if self.clock.monotonic().saturating_sub(began) > self.step_max {
            match cpu_before.map(|before| cpu_time().saturating_sub(before)) {
                None => self.charge(owner, Duration::ZERO),
                Some(spent) if spent > self.step_max => self.charge(owner, spent),
                Some(_) => {}
            }
        }
        result
    }

    /// An upper bound on this thread's CPU time. A recent reading is extrapolated as if the thread
    /// had been busy since, so a step is never overcharged.
    fn cpu_time_at(&self, now: Duration) -> Duration {
        if let Some((read_at, reading)) = LAST_READING.get()
            && let Some(age) = now.checked_sub(read_at).filter(|age| *age < self.step_max / 4)
        {
            return reading + age;
        }
        let reading = cpu_time();
        LAST_READING.set(Some((now, reading)));
        reading
    }

    fn charge(&self, owner: &str, spent: Duration) {
        let now = self.clock.monotonic();
        let mut suspects = self.suspects.write().unwrap_or_else(PoisonError::into_inner);
        if suspects.len() >= SUSPECTS_MAX {
            suspects.retain(|_, paid_at| *paid_at > now);
        }
        let paid_at = suspects.entry(owner.to_owned()).or_default();
        *paid_at = (now.max(*paid_at) + spent * REPAYMENT_FACTOR).min(now + REPAYMENT_TIME_MAX);
    }
}

pub(crate) fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

thread_local! {
    /// A monotonic time, and this thread's CPU time then.
    static LAST_READING: Cell<Option<(Duration, Duration)>> = const { Cell::new(None) };
}

const ALLOWANCE: Duration = Duration::from_millis(10);
const REPAYMENT_FACTOR: u32 = 100;
const REPAYMENT_TIME_MAX: Duration = Duration::from_secs(30);
const SUSPICION_TIME: Duration = Duration::from_secs(600);

/// At this many suspects, those without debt are removed.
const SUSPECTS_MAX: usize = 4096;

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use futures::future::BoxFuture;

    use super::*;

    #[derive(Default)]
    struct Manual(Mutex<Duration>);

    impl Clock for Manual {
        fn wall_ms(&self) -> u64 {
            0
        }

        fn monotonic(&self) -> Duration {
            *self.0.lock().unwrap()
        }

        fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
            *self.0.lock().unwrap() += duration;
            Box::pin(async {})
        }
    }

    #[test]
    fn only_a_recent_reading_of_the_cpu_time_is_extrapolated() {
        let hour = Duration::from_secs(3600);
        let meter = Meter::new(Arc::new(Manual::default()), hour * 8);
        let first = meter.cpu_time_at(hour * 10);
        assert_eq!(meter.cpu_time_at(hour * 11), first + hour);
        assert!(meter.cpu_time_at(hour * 12) <= cpu_time());
    }

    #[test]
    fn only_cpu_time_makes_an_owner_slow_and_only_for_a_while() {
        let clock = Arc::new(Manual::default());
        let meter = Meter::new(clock.clone(), Duration::from_millis(50));
        let pass = |time| drop(clock.sleep(time));
        for _ in 0..3 {
            meter.run("a/", meter.verdict("a/"), || pass(Duration::from_secs(1)));
            assert_eq!(meter.verdict("a/"), Verdict::Suspect);
        }
        meter.charge("a/", Duration::from_secs(100));
        assert_eq!((meter.verdict("a/"), meter.verdict("b/")), (Verdict::Slow, Verdict::Fast));
        pass(REPAYMENT_TIME_MAX);
        assert_eq!(meter.verdict("a/"), Verdict::Suspect);
        pass(SUSPICION_TIME);
        assert_eq!(meter.verdict("a/"), Verdict::Fast);
    }
}
