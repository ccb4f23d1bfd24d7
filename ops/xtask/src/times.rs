//! What steps and tests cost, and the order that follows from it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use crate::jobs::Job;
use crate::step;

/// The cost of a step, or of one test in it.
pub(crate) struct Time {
    pub(crate) step: String,
    pub(crate) test: Option<String>,
    pub(crate) elapsed: Duration,
    /// The CPU time of the step's processes. Tests share a process, so they have none of their own.
    pub(crate) cpu: Option<Duration>,
}

impl Time {
    /// Reads a line such as `test a::b ... ok <0.250s>` from a step's output.
    pub(crate) fn of_test(step: &str, line: &str) -> Option<Self> {
        let (test, outcome) = line.strip_prefix("test ")?.split_once(" ... ")?;
        let seconds = outcome.strip_suffix("s>")?.rsplit_once('<')?.1.parse().ok()?;
        let elapsed = Duration::try_from_secs_f64(seconds).ok()?;
        Some(Self { step: step.to_owned(), test: Some(test.to_owned()), elapsed, cpu: None })
    }

    fn line(&self) -> String {
        let cpu = self.cpu.map(|cpu| format!("{:.1}", cpu.as_secs_f64())).unwrap_or_default();
        let (seconds, test) =
            (self.elapsed.as_secs_f64(), self.test.as_deref().unwrap_or_default());
        format!("{seconds:.1}\t{cpu}\t{}\t{test}\n", self.step)
    }
}

/// Writes the times to [`LOG`], longest first.
///
/// # Errors
/// The file cannot be written.
pub(crate) fn write_log(times: &mut [Time]) -> std::io::Result<()> {
    times.sort_by_key(|time| Reverse(time.elapsed));
    let file = step::root().join(LOG);
    fs::create_dir_all(file.with_file_name(""))?;
    fs::write(file, HEADER.to_owned() + &String::from_iter(times.iter().map(Time::line)))
}

/// Makes the long steps in [`LOG`] the expected ones.
///
/// # Errors
/// A file cannot be read or written.
pub(crate) fn record() -> std::io::Result<()> {
    let log = fs::read_to_string(step::root().join(LOG))?;
    let long = steps(&log).filter(|(seconds, _)| *seconds >= RECORDED_SECONDS_MIN);
    let lines = long.map(|(seconds, name)| format!("{seconds:.0}\t\t{name}\t\n"));
    fs::write(step::root().join(EXPECTED), HEADER.to_owned() + &String::from_iter(lines))
}

/// Sorts jobs by their expected duration, so that no long one is left for the end.
pub(crate) fn longest_first(jobs: &mut [Job]) {
    sort(jobs, &fs::read_to_string(step::root().join(EXPECTED)).unwrap_or_default());
}

fn sort(jobs: &mut [Job], table: &str) {
    let seconds = BTreeMap::from_iter(steps(table).map(|(seconds, name)| (name, seconds)));
    let of = |job: &Job| seconds.get(job.name.as_str()).copied().unwrap_or_default();
    jobs.sort_by(|a, b| of(b).total_cmp(&of(a)));
}

/// The duration and name of each step in a table.
fn steps(table: &str) -> impl Iterator<Item = (f64, &str)> {
    table.lines().filter_map(|line| match Vec::from_iter(line.split('\t'))[..] {
        [seconds, _, name, ""] => Some((seconds.parse().ok()?, name)),
        _ => None,
    })
}

/// The times of the last run.
pub(crate) const LOG: &str = "target/logs/times.tsv";

/// It is checked in, because CI starts without a log.
const EXPECTED: &str = "ops/xtask/times.tsv";

const HEADER: &str = "seconds\tcpu_seconds\tstep\ttest\n";

const RECORDED_SECONDS_MIN: f64 = 10.0;

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_tests_duration_is_read_from_its_line() {
        let line = |text| Time::of_test("e2e", text).map(|time| time.line());
        assert_eq!(line("test a::b ... ok <1.500s>").unwrap(), "1.5\t\te2e\ta::b\n");
        assert_eq!(line("test c ... FAILED <2.000s>").unwrap(), "2.0\t\te2e\tc\n");
        assert_eq!(line("test d ... ignored, needs go"), None);
    }

    #[test]
    fn the_longest_jobs_come_first_and_unknown_ones_keep_their_order() {
        let mut jobs = ["b", "short", "a", "long"].map(|name| Job::new(name, Command::new("true")));
        sort(&mut jobs, &format!("{HEADER}12\t\tshort\t\n90.5\t3\tlong\t\n99\t\ta\ttest\n"));
        assert_eq!(jobs.map(|job| job.name), ["long", "short", "b", "a"]);
    }
}
