//! Samples the nodes' resident memory.
//!
//! A thread reads `/proc` ten times a second. The samples exclude the page cache.

use std::fmt::Write as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::procfs::field_kib;
use crate::runtime::now;

pub(crate) const NODES: usize = 3;

/// One node's memory at one moment.
#[derive(Clone)]
pub(crate) struct Sample {
    pub(crate) at: Duration,
    pub(crate) phase: &'static str,
    pub(crate) node: usize,
    pub(crate) anonymous_kib: u64,
    pub(crate) resident_kib: u64,
    pub(crate) peak_kib: u64,
}

/// The sampling thread and its samples.
pub(crate) struct Sampler {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    started: Instant,
    stopped: AtomicBool,
    /// Each node's process ID; 0 while it is stopped.
    pids: [AtomicU32; NODES],
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    phase: &'static str,
    samples: Vec<Sample>,
}

impl Sampler {
    pub(crate) fn start() -> anyhow::Result<Self> {
        let shared = Arc::new(Shared {
            started: now(),
            stopped: AtomicBool::new(false),
            pids: Default::default(),
            state: Mutex::default(),
        });
        let owned = Arc::clone(&shared);
        let thread = std::thread::Builder::new().name("sampler".into()).spawn(move || {
            while !owned.stopped.load(Ordering::Acquire) {
                owned.sample();
                std::thread::sleep(INTERVAL);
            }
        })?;
        Ok(Self { shared, thread: Some(thread) })
    }

    /// Sets the process to sample for `node`; 0 for none.
    pub(crate) fn watch(&self, node: usize, pid: u32) {
        self.shared.pids[node].store(pid, Ordering::Release);
    }

    /// Starts a new phase, and returns the time since the first sample.
    pub(crate) fn phase(&self, name: &'static str) -> Duration {
        println!("  {:>6.1} s  {name}", self.elapsed().as_secs_f64());
        self.shared.state().phase = name;
        self.elapsed()
    }

    /// The time since the first sample.
    pub(crate) fn elapsed(&self) -> Duration {
        self.shared.started.elapsed()
    }

    /// The resident memory of a node from `from` to now, in KiB.
    pub(crate) fn resident(&self, node: usize, from: Duration) -> Vec<u64> {
        let state = self.shared.state();
        let samples = state.samples.iter();
        let since = samples.filter(|sample| sample.node == node && sample.at >= from);
        since.map(|sample| sample.resident_kib).collect()
    }

    /// Writes every sample as CSV.
    pub(crate) fn write_csv(&self, path: &Path) -> anyhow::Result<()> {
        let mut text = String::from("seconds,phase,node,anonymous_kib,resident_kib,peak_kib\n");
        for sample in &self.shared.state().samples {
            let Sample { at, phase, node, anonymous_kib, resident_kib, peak_kib } = sample;
            let (seconds, node) = (at.as_secs_f64(), node + 1);
            writeln!(
                text,
                "{seconds:.2},{phase},{node},{anonymous_kib},{resident_kib},{peak_kib}"
            )?;
        }
        if let Some(folder) = path.parent() {
            std::fs::create_dir_all(folder)?;
        }
        Ok(std::fs::write(path, text)?)
    }
}

impl Drop for Sampler {
    fn drop(&mut self) {
        self.shared.stopped.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nothing panics while it samples")
    }

    fn sample(&self) {
        let at = self.started.elapsed();
        for (node, pid) in self.pids.iter().enumerate() {
            let pid = pid.load(Ordering::Acquire);
            let Ok(status) = std::fs::read_to_string(format!("/proc/{pid}/status")) else {
                continue;
            };
            // An exiting process has no memory fields.
            let Some(anonymous_kib) = field_kib(&status, "RssAnon:") else { continue };
            let mut state = self.state();
            let sample = Sample {
                at,
                phase: state.phase,
                node,
                anonymous_kib,
                resident_kib: field_kib(&status, "VmRSS:").unwrap_or(0),
                peak_kib: field_kib(&status, "VmHWM:").unwrap_or(0),
            };
            state.samples.push(sample);
        }
    }
}

const INTERVAL: Duration = Duration::from_millis(100);
