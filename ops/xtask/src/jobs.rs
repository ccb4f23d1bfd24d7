//! Runs commands side by side. Each writes to a log in `target/logs`, which is printed if it fails.

use std::fs::{self, File};
use std::num::NonZero;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::report::Report;
use crate::step;

/// A command that is one step of a report.
pub(crate) struct Job {
    pub(crate) name: String,
    pub(crate) command: Command,
}

impl Job {
    pub(crate) fn new(name: impl Into<String>, command: Command) -> Self {
        Self { name: name.into(), command }
    }

    /// Runs one of our programs. `arguments` is split at spaces.
    ///
    /// # Errors
    /// The program is not built.
    pub(crate) fn program(name: &str, program: &str, arguments: &str) -> anyhow::Result<Self> {
        Ok(Self::new(name, step::built(program, &Vec::from_iter(arguments.split_whitespace()))?))
    }

    /// Gives the job only the CPU time that the others leave.
    pub(crate) fn at_low_priority(self) -> Self {
        let Self { name, command } = self;
        let mut nice = Command::new("nice");
        nice.args(["-n", "19"]).arg(command.get_program()).args(command.get_args());
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => nice.env(name, value),
                None => nice.env_remove(name),
            };
        }
        if let Some(directory) = command.get_current_dir() {
            nice.current_dir(directory);
        }
        Self::new(name, nice)
    }

    /// Runs the job as a step, and returns whether it passed.
    pub(crate) fn run(self, report: &Report) -> bool {
        report.step(&self.name.clone(), || self.execute(report))
    }

    /// Runs the job within a step.
    ///
    /// # Errors
    /// With its output, if it fails.
    pub(crate) fn execute(self, report: &Report) -> anyhow::Result<()> {
        let Self { name, mut command } = self;
        let logs = step::root().join("target/logs");
        fs::create_dir_all(&logs)?;
        let path = logs.join(name.replace(|c: char| !c.is_alphanumeric(), "-") + ".log");
        let log = File::create(&path)?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let status = step::status_within(TIME_MAX, command);
        let output = String::from_utf8_lossy(&fs::read(path)?).into_owned();
        report.read_output(&name, &output);
        let output = without_passes(&output);
        match status {
            Ok(status) if status.success() => Ok(()),
            Ok(status) => anyhow::bail!("{output}{status}"),
            Err(error) => anyhow::bail!("{output}{error:#}"),
        }
    }
}

/// Removes what `cargo test` prints about tests that did not fail. Thousands of such lines would
/// hide a failure, and CI services truncate long logs.
fn without_passes(output: &str) -> String {
    let is_routine = |line: &str| match Vec::from_iter(line.split_whitespace())[..] {
        []
        | ["test", .., "...", "ok"]
        | ["test", .., "...", "ok", _]
        | ["test", "result:", "ok.", ..] => true,
        ["test", _, "...", "ignored,", ..] | ["running", _, "test" | "tests"] => true,
        ["Running", .., program] => program.starts_with('('),
        _ => false,
    };
    output.split_inclusive('\n').filter(|line| !is_routine(line)).collect()
}

/// Whether a step's name contains one of the patterns, or there are none.
pub(crate) fn is_selected(name: &str, patterns: &[String]) -> bool {
    patterns.is_empty() || patterns.iter().any(|pattern| name.contains(pattern))
}

/// Rejects a pattern that selects no step, because a run would pass without it.
///
/// # Errors
/// There is such a pattern.
pub(crate) fn check_patterns(names: &[&str], patterns: &[String]) -> anyhow::Result<()> {
    for pattern in patterns {
        let is_known = names.iter().any(|name| name.contains(pattern));
        anyhow::ensure!(is_known, "no step matches {pattern:?}; --list prints their names");
    }
    Ok(())
}

/// Calls `run` for each item, in order and on several threads. Put the longest first.
///
/// There is a thread for each core. Tests often wait, so further threads take an item whenever the
/// CPUs have time to spare. They take the shortest, because the pause may be short too, and
/// tests on an overloaded machine use more CPU time: their idle nodes live longer.
pub(crate) fn side_by_side<T: Send>(items: Vec<T>, run: impl Fn(T) + Sync) {
    let (always, at_most) = (cores().clamp(2, THREADS_MAX), (2 * cores() + 1).min(THREADS_MAX));
    let (queue, measuring) = (Mutex::new(items.into_iter()), Mutex::new(()));
    let queue = || queue.lock().unwrap_or_else(PoisonError::into_inner);
    let next_when_idle = || {
        // One at a time, so that the same idle period does not start several items.
        let _turn = measuring.lock().unwrap_or_else(PoisonError::into_inner);
        while queue().len() > 0 && !has_idle_cpu()? {}
        queue().next_back()
    };
    std::thread::scope(|scope| {
        for _ in 0..always {
            scope.spawn(|| std::iter::from_fn(|| queue().next()).for_each(&run));
        }
        for _ in always..at_most {
            scope.spawn(|| std::iter::from_fn(next_when_idle).for_each(&run));
        }
    });
}

pub(crate) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, NonZero::get)
}

/// Watches the CPUs for [`IDLE_SAMPLE`]. Returns `None` on a system without `/proc`.
fn has_idle_cpu() -> Option<bool> {
    let read = || cpu_ticks(&fs::read_to_string("/proc/stat").ok()?);
    let before = read()?;
    std::thread::sleep(IDLE_SAMPLE);
    let after = read()?;
    let [spare, all] = [0, 1].map(|index| after[index].saturating_sub(before[index]));
    Some(spare * 100 > all * IDLE_PERCENT_MIN)
}

/// The spare and the total time in `/proc/stat`. Work at low priority only uses spare time.
fn cpu_ticks(stat: &str) -> Option<[u64; 2]> {
    let fields = stat.lines().next()?.split_whitespace().filter_map(|field| field.parse().ok());
    let [user, nice, system, idle, io_wait, ..] = Vec::<u64>::from_iter(fields)[..] else {
        return None;
    };
    let spare = nice + idle + io_wait;
    Some([spare, spare + user + system])
}

const IDLE_SAMPLE: Duration = Duration::from_millis(500);
const IDLE_PERCENT_MIN: u64 = 20;

/// Bounds the memory and the ports in use.
const THREADS_MAX: usize = 12;

/// A job that takes longer is taken to hang.
const TIME_MAX: Duration = Duration::from_secs(2 * 3600);

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn items_run_together_and_once_each() {
        let (together, done) = (Barrier::new(2), Mutex::new(Vec::new()));
        side_by_side(Vec::from_iter(0..30), |item| {
            together.wait();
            done.lock().unwrap().push(item);
        });
        let mut done = done.into_inner().unwrap();
        done.sort_unstable();
        assert_eq!(done, Vec::from_iter(0..30));
    }

    #[test]
    fn low_priority_work_counts_as_spare_time() {
        assert_eq!(cpu_ticks("cpu  100 20 50 3 4 0 0\ncpu0 1 1 1 1 1\n"), Some([27, 177]));
        assert_eq!(cpu_ticks(""), None);
    }

    #[test]
    fn a_failed_job_shows_only_its_failures() {
        let passes = "  Running tests/a.rs (target/a-1)\n\nrunning 2 tests\ntest a ... ok <0.001s>\n\
                      test b ... ignored, needs go\ntest result: ok. 1 passed; 0 failed\n";
        let failure = "test c ... FAILED\n---- c stdout ----\nnot ok\ntest result: FAILED.\n";
        assert_eq!(without_passes(&[passes, failure, passes].concat()), failure);
    }

    #[test]
    fn every_pattern_must_match_a_step() {
        let patterns = ["disk".to_owned(), "kil".to_owned()];
        check_patterns(&["slow-disk", "kill-all"], &patterns).unwrap();
        let error = check_patterns(&["slow-disk", "disk-full"], &patterns).unwrap_err();
        assert!(error.to_string().contains("\"kil\""), "{error}");
    }

    #[test]
    fn a_job_at_low_priority_keeps_its_environment_and_its_exit_status() {
        let passes = |status| {
            let mut shell = Command::new("sh");
            shell.args(["-c", "exit $STATUS"]).env("STATUS", status);
            Job::new("test of jobs", shell).at_low_priority().run(&Report::new())
        };
        assert!(passes("0"));
        assert!(!passes("1"));
    }
}
