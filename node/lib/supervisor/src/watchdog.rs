//! Tells a serving thread that hangs from one that only waits for a CPU.
//!
//! The child's main thread does this, because the node may not see the child in `/proc`: the child
//! is not dumpable, so `hidepid` hides it.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// What the serving thread shares with the watchdog.
#[derive(Default)]
pub(crate) struct Pulse {
    has_beaten: AtomicBool,
    /// The thread's `stat` file in `/proc`.
    stat: OnceLock<File>,
}

/// Adds up the time for which the serving thread has been blocked or computing since its last beat.
#[derive(Default)]
pub(crate) struct Watchdog {
    stalled: Duration,
    cpu_time: Duration,
}

struct Sample {
    /// Whether the thread is runnable, or waits for the disk, for example to load its code.
    is_active: bool,
    cpu_time: Duration,
}

impl Pulse {
    /// Makes the calling thread the watched one.
    pub(crate) fn attach(&self) {
        if let Ok(file) = File::open("/proc/thread-self/stat") {
            drop(self.stat.set(file));
        }
    }

    pub(crate) fn beat(&self) {
        self.has_beaten.store(true, Ordering::Relaxed);
    }

    fn sample(&self) -> Option<Sample> {
        let mut buffer = [0; 1024];
        let length = self.stat.get()?.read_at(&mut buffer, 0).ok()?;
        // The state follows the thread's name. User and system time are fields 14 and 15.
        let (_, rest) = std::str::from_utf8(&buffer[..length]).ok()?.rsplit_once(") ")?;
        let mut fields = rest.split(' ');
        let is_active = matches!(fields.next()?, "R" | "D");
        let ticks = fields.nth(10)?.parse::<u64>().ok()? + fields.next()?.parse::<u64>().ok()?;
        let cpu_time =
            Duration::from_millis(ticks * 1000 / rustix::param::clock_ticks_per_second());
        Some(Sample { is_active, cpu_time })
    }
}

impl Watchdog {
    /// Runs once per [`CHECK_INTERVAL`]. A thread that has not started yet does not hang.
    pub(crate) fn is_hung(&mut self, pulse: &Pulse) -> bool {
        let has_beaten = pulse.has_beaten.swap(false, Ordering::Relaxed);
        pulse.sample().is_some_and(|sample| self.record(has_beaten, &sample))
    }

    fn record(&mut self, has_beaten: bool, sample: &Sample) -> bool {
        let used = sample.cpu_time.saturating_sub(self.cpu_time);
        self.cpu_time = sample.cpu_time;
        self.stalled = match (has_beaten, sample.is_active) {
            (true, _) => Duration::ZERO,
            (false, true) => self.stalled + used,
            (false, false) => self.stalled + CHECK_INTERVAL,
        };
        self.stalled >= STALL_MAX
    }
}

pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The exit status of a child whose serving thread hangs.
pub(crate) const HUNG_STATUS: i32 = 3;
const STALL_MAX: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_for_a_cpu_does_not_count_as_hanging() {
        for (case, beats, is_active, cpu_ms, expected) in [
            ("blocked", false, false, 0, Some(5)),
            ("spinning", false, true, 1000, Some(5)),
            ("spinning on a quarter of a core", false, true, 250, Some(20)),
            ("starved", false, true, 0, None),
            ("busy", true, true, 1000, None),
            ("idle", true, false, 0, None),
        ] {
            let mut watchdog = Watchdog::default();
            let verdict = (1..100).find(|second| {
                let cpu_time = Duration::from_millis(cpu_ms * second);
                watchdog.record(beats, &Sample { is_active, cpu_time })
            });
            assert_eq!(verdict, expected, "{case}");
        }
    }

    #[test]
    fn the_kernel_reports_whether_a_thread_computes_or_is_blocked() {
        let pulse = Pulse::default();
        assert!(pulse.sample().is_none());
        pulse.attach();
        let first = pulse.sample().unwrap();
        assert!(first.is_active);
        while pulse.sample().unwrap().cpu_time == first.cpu_time {}
        let mut watchdog = Watchdog::default();
        std::thread::scope(|scope| {
            let watching = scope.spawn(|| while !watchdog.is_hung(&pulse) {});
            watching.join().unwrap();
        });
        assert!(watchdog.cpu_time < STALL_MAX, "it was found blocked in `join`, not spinning");
    }
}
