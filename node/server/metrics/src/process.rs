//! The `process_*` series that Prometheus' client libraries export.

use rustix::process::{Resource, getrlimit};

use crate::sample::Sample;

/// Reads the current values. Those that the system does not provide are left out.
pub(crate) fn samples() -> Vec<Sample> {
    let [stat, status, system] = ["/proc/self/stat", "/proc/self/status", "/proc/stat"]
        .map(|path| std::fs::read_to_string(path).unwrap_or_default());
    // The second field is the program's name in parentheses, which can contain spaces.
    let seconds = |field: usize| {
        let ticks: f64 =
            stat.rsplit_once(')')?.1.split_whitespace().nth(field - 3)?.parse().ok()?;
        Some(ticks / rustix::param::clock_ticks_per_second() as f64)
    };
    let bytes = |key| number(&status, key).map(|kib| kib * 1024.0);
    let sum = |one: Option<f64>, other: Option<f64>| Some(one? + other?);
    let values = [
        ("process_cpu_seconds_total", sum(seconds(USER_TIME), seconds(SYSTEM_TIME))),
        ("process_start_time_seconds", sum(number(&system, "btime"), seconds(START_TIME))),
        ("process_resident_memory_bytes", bytes("VmRSS:")),
        ("process_resident_anonymous_bytes", bytes("RssAnon:")),
        ("process_virtual_memory_bytes", bytes("VmSize:")),
        ("process_threads", number(&status, "Threads:")),
        ("process_open_fds", std::fs::read_dir("/proc/self/fd").ok().map(|all| all.count() as f64)),
        ("process_max_fds", getrlimit(Resource::Nofile).current.map(|limit| limit as f64)),
    ];
    values
        .into_iter()
        .filter_map(|(name, value)| Some(Sample::new(name, Vec::new(), value?)))
        .collect()
}

/// The first number of the line that starts with `key`.
fn number(text: &str, key: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().next()?.parse().ok()
}

// Field numbers in proc_pid_stat(5).
const USER_TIME: usize = 14;
const SYSTEM_TIME: usize = 15;
const START_TIME: usize = 22;
