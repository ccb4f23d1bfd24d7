//! The storage threads of a member. One writes the log. One flushes the *overlay*, the state
//! machine's applied changes in memory, to the storage engine. One *scrubs* the state: it re-reads
//! it to find corruption early.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use conclave_ports::Clock;
use conclave_store::log::{LogEvent, LogWriter};
use conclave_store::state::{Scrub, State, StateError};

use super::space::Space;

/// Called once, with a description, if the state machine is damaged.
pub(crate) type OnDamage = Arc<dyn Fn(String) + Send + Sync>;

/// The arguments of [`Threads::start`].
pub(super) struct ThreadParts {
    pub(super) writer: LogWriter,
    pub(super) state: State,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) space: Arc<Space>,
    /// The scrub rate; 0 disables the scrub.
    pub(super) scrub_bytes_per_s: u64,
    pub(super) on_damage: OnDamage,
}

pub(super) struct Threads {
    stopping: Arc<AtomicBool>,
    flush_fails: Arc<AtomicBool>,
    handles: std::sync::Mutex<Vec<JoinHandle<()>>>,
}

impl Threads {
    pub(super) fn start(parts: ThreadParts) -> std::io::Result<Self> {
        let stopping = Arc::new(AtomicBool::new(false));
        let flush_fails = Arc::new(AtomicBool::new(false));
        let ThreadParts { mut writer, state, clock, space, scrub_bytes_per_s, on_damage } = parts;
        writer.set_observer(observe_log(clock));
        let mut handles = vec![spawn("log-writer", move || writer.run())?];
        let (flag, fails, flushed) = (stopping.clone(), flush_fails.clone(), state.clone());
        let flush = move || flush_until_stopped(&flushed, &space, &flag, &fails);
        handles.push(spawn("state-flush", flush)?);
        if scrub_bytes_per_s > 0 {
            let (flag, fails) = (stopping.clone(), flush_fails.clone());
            let scrub = move || {
                let mut scrub = Scrub::default();
                let records = || scrub_step_records(state.record_count(), state.engine_bytes());
                let step = || state.scrub(&mut scrub, records());
                scrub_until_stopped(step, scrub_bytes_per_s, &flag, &fails, &on_damage);
            };
            handles.push(spawn("state-scrub", scrub)?);
        }
        Ok(Self { stopping, flush_fails, handles: std::sync::Mutex::new(handles) })
    }

    /// Whether the latest flush of the state machine failed.
    pub(super) fn flush_fails(&self) -> bool {
        self.flush_fails.load(Ordering::Acquire)
    }

    /// Joins the threads. The log must be closed first.
    pub(super) fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
        let handles = std::mem::take(
            &mut *self.handles.lock().expect("no thread panics while it holds this lock"),
        );
        for handle in handles {
            if handle.join().is_err() {
                tracing::error!("a storage thread had panicked");
            }
        }
    }
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> std::io::Result<JoinHandle<()>> {
    std::thread::Builder::new().name(name.to_owned()).spawn(|| crate::panics::critical(work))
}

/// Records the log writer's events as metrics.
fn observe_log(clock: Arc<dyn Clock>) -> Box<dyn Fn(LogEvent) + Send> {
    let sync_began = Cell::new(Duration::ZERO);
    Box::new(move |event| match event {
        LogEvent::WriteBegins { bytes } => {
            metrics::counter!("conclave_log_written_bytes_total").increment(bytes as u64);
        }
        LogEvent::SyncBegins => sync_began.set(clock.monotonic()),
        LogEvent::SyncEnded { .. } => {
            let seconds = clock.monotonic().saturating_sub(sync_began.get()).as_secs_f64();
            metrics::histogram!("conclave_log_fsync_seconds").record(seconds);
        }
        LogEvent::SegmentBegan { .. } | LogEvent::GroupEnded { .. } => {}
    })
}

/// Flushes the overlay to the storage engine. While disk space is short, changes stay in memory. A
/// partial batch waits up to [`FLUSH_POLLS_MAX`] polls for more. An error loses no data, because
/// the next start can rebuild the state from a snapshot and the log. Between flushes, the engine
/// returns unused space, at one step per poll.
fn flush_until_stopped(state: &State, space: &Space, stopping: &AtomicBool, fails: &AtomicBool) {
    let (mut polls, mut is_reclaiming) = (0, false);
    while !stopping.load(Ordering::Acquire) {
        let step = if is_reclaiming || state.overlay_bytes() > 0 { 1 } else { FLUSH_POLLS_IDLE };
        std::thread::sleep(FLUSH_POLL_INTERVAL * step);
        metrics::gauge!("conclave_state_overlay_bytes").set(state.overlay_bytes() as f64);
        polls += step;
        let all = polls >= FLUSH_POLLS_MAX;
        let is_due = all || state.has_batch();
        if (is_due || is_reclaiming) && space.has_room_for_state() {
            // The engine's next write fails with the same error, and reports it.
            is_reclaiming = state.reclaim(space.room_for_copies()).unwrap_or(false);
        }
        if !is_due {
            continue;
        }
        polls = 0;
        // Deleting a replaced state takes minutes, and the next start continues it.
        while !stopping.load(Ordering::Acquire) && space.has_room_for_state() {
            let flushed = if all { state.flush() } else { state.flush_batch() };
            match flushed {
                Ok(more) => {
                    fails.store(false, Ordering::Release);
                    if !more {
                        break;
                    }
                }
                Err(error) => {
                    if !fails.swap(true, Ordering::AcqRel) {
                        tracing::error!(%error, "cannot flush the state machine; applied entries accumulate in memory");
                    }
                    break;
                }
            }
        }
    }
}

/// The records per scrub step. A round ends once both the files and the records are verified, so
/// millions of small records must keep pace with the files. A small state takes cheaper steps.
fn scrub_step_records(records: u64, file_bytes: u64) -> usize {
    let steps = (file_bytes / SCRUB_STEP_BYTES).max(SCRUB_UNHURRIED_STEPS);
    let per_step = usize::try_from(records.div_ceil(steps)).unwrap_or(usize::MAX);
    per_step.clamp(SCRUB_STEP_RECORDS_MIN, SCRUB_STEP_RECORDS_MAX)
}

/// Reads the state in steps, at about `bytes_per_s`.
///
/// The storage engine reports some corruption only as a read error. Repeated read errors while
/// flushes succeed therefore count as damage; otherwise requests would keep failing on that data.
fn scrub_until_stopped(
    mut step: impl FnMut() -> Result<bool, StateError>,
    bytes_per_s: u64,
    stopping: &AtomicBool,
    fails: &AtomicBool,
    on_damage: &OnDamage,
) {
    let pause = Duration::from_micros(SCRUB_STEP_BYTES * 1_000_000 / bytes_per_s);
    let mut pause_next = pause.max(SCRUB_PAUSE_MIN);
    let mut failures = 0;
    while pause_unless(stopping, pause_next) {
        pause_next = pause.max(SCRUB_PAUSE_MIN);
        match step() {
            Ok(ended) => {
                failures = 0;
                metrics::counter!("conclave_state_scrub_rounds_total").increment(u64::from(ended));
            }
            Err(error @ StateError::Damaged(_)) => return on_damage(error.to_string()),
            Err(error) => {
                failures += 1;
                let writable = !fails.load(Ordering::Acquire);
                if failures >= SCRUB_FAILURES_MAX && writable {
                    return on_damage(error.to_string());
                }
                if failures == 1 {
                    tracing::warn!(%error, "the state machine cannot be read by the scrub");
                }
                pause_next = SCRUB_ERROR_PAUSE;
            }
        }
    }
}

/// Sleeps for `pause`, and returns false as soon as `stopping` is set.
fn pause_unless(stopping: &AtomicBool, pause: Duration) -> bool {
    let mut left = pause;
    while !left.is_zero() && !stopping.load(Ordering::Acquire) {
        let slice = left.min(SLEEP_SLICE_MAX);
        std::thread::sleep(slice);
        left -= slice;
    }
    !stopping.load(Ordering::Acquire)
}

const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(15);
/// An empty overlay is checked only at every fourth poll.
const FLUSH_POLLS_IDLE: u32 = 4;
/// After this many polls, the overlay is flushed however small it is.
const FLUSH_POLLS_MAX: u32 = 40;
/// The bytes that one scrub step reads from a file.
const SCRUB_STEP_BYTES: u64 = 512 << 10;
const SCRUB_STEP_RECORDS_MIN: usize = 128;
/// A step holds up to 4 KiB of each record in memory.
const SCRUB_STEP_RECORDS_MAX: usize = 2_048;
/// A round may always take this many steps, which is an hour at the default rate.
const SCRUB_UNHURRIED_STEPS: u64 = 7_200;
const SCRUB_PAUSE_MIN: Duration = Duration::from_millis(5);
/// Consecutive failed steps that count as damage.
const SCRUB_FAILURES_MAX: u32 = 3;
const SCRUB_ERROR_PAUSE: Duration = Duration::from_secs(1);
/// Bounds how late a sleeping thread notices that it must stop.
const SLEEP_SLICE_MAX: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    /// Runs at most `steps` scrub steps. Step `n` succeeds if `step(n)` is true.
    fn damage_found(steps: u32, fails: bool, step: impl Fn(u32) -> bool) -> Option<String> {
        let (found, stopping) = (Arc::new(Mutex::new(None)), AtomicBool::new(false));
        let report = found.clone();
        let on_damage: OnDamage =
            Arc::new(move |description| *report.lock().unwrap() = Some(description));
        let mut number = 0;
        let step = || {
            number += 1;
            stopping.store(number >= steps, Ordering::Release);
            if step(number) { Ok(false) } else { Err(unreadable()) }
        };
        scrub_until_stopped(step, u64::MAX, &stopping, &AtomicBool::new(fails), &on_damage);
        found.lock().unwrap().take()
    }

    fn unreadable() -> StateError {
        StateError::Engine(conclave_store::state::EngineError("unreadable".to_owned()))
    }

    #[test]
    fn the_records_of_a_large_state_take_no_more_steps_than_its_files() {
        let (records, bytes) = (30_000_000, 12 << 30);
        assert!(records / scrub_step_records(records, bytes) as u64 <= bytes / SCRUB_STEP_BYTES);
        assert_eq!(scrub_step_records(100_000, 40 << 20), SCRUB_STEP_RECORDS_MIN);
        assert_eq!(scrub_step_records(0, 0), SCRUB_STEP_RECORDS_MIN);
    }

    #[test]
    fn repeated_read_errors_are_damage() {
        let found = damage_found(9, false, |number| number < 3);
        assert!(found.is_some_and(|description| description.contains("unreadable")));
    }

    #[test]
    fn brief_read_errors_or_failing_flushes_are_not_damage() {
        assert_eq!(damage_found(9, false, |number| number != 3 && number != 4), None);
        assert_eq!(damage_found(5, true, |_| false), None);
    }
}
