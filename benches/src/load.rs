//! The load generator. Each client has one request in flight, in a closed loop or at a fixed rate.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

use crate::procfs::{MachineTime, cpu_seconds};
use crate::runtime::{Timer, now, sleep, spawn, wait_until};

/// One client of a load.
pub(crate) trait Worker: Send + 'static {
    /// Performs one operation. `index` selects the key.
    fn execute(&mut self, index: usize) -> impl Future<Output = anyhow::Result<()>> + Send;
}

/// When the clients send their requests.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Mode {
    /// Each client sends a request as soon as it has the previous response.
    ClosedLoop,
    /// Requests per second, over all clients. Latency counts from a request's scheduled time, so a
    /// slow response that delays the next request adds to that one's latency too.
    FixedRate(u32),
}

/// The result of one load, and one row of a table.
#[derive(Clone, Default, Serialize)]
pub(crate) struct Measurement {
    pub(crate) operation: String,
    pub(crate) clients: usize,
    pub(crate) per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) cpu_seconds_per_1000: f64,
    /// The share of the machine's CPU time used by processes other than the nodes and this one.
    /// Above 5, the measurement is unreliable.
    pub(crate) others_percent: f64,
    pub(crate) errors: u64,
}

/// The header of a Markdown table of [`Measurement::row`]s.
pub(crate) const TABLE_HEADER: &str =
    "| operation | clients | req/s | p50 ms | p99 ms | node CPU s per 1,000 | others % | errors |
|---|---|---|---|---|---|---|---|";

impl Measurement {
    pub(crate) fn row(&self) -> String {
        format!(
            "| {} | {} | {:.0} | {:.2} | {:.2} | {:.3} | {:.0} | {} |",
            self.operation,
            self.clients,
            self.per_second,
            self.p50_ms,
            self.p99_ms,
            self.cpu_seconds_per_1000,
            self.others_percent,
            self.errors
        )
    }
}

/// Runs `workers` concurrently for `duration`. `pids` are the nodes whose CPU time is measured.
pub(crate) async fn run<W: Worker>(
    operation: &str,
    workers: Vec<W>,
    mode: Mode,
    duration: Duration,
    pids: &[u32],
) -> anyhow::Result<Measurement> {
    let clients = workers.len();
    let errors = Arc::new(AtomicU64::new(0));
    let (cpu_before, others_before) = (cpu_seconds(pids)?, time_of_others(pids)?);
    let started = now();
    let tasks: Vec<_> = workers
        .into_iter()
        .enumerate()
        .map(|(number, worker)| {
            let step = match mode {
                Mode::ClosedLoop => Duration::ZERO,
                Mode::FixedRate(rate) => Duration::from_secs(1) * u32::try_from(clients)? / rate,
            };
            let first = step * u32::try_from(number)? / u32::try_from(clients)?;
            let client_loop = ClientLoop { first, step, duration, errors: errors.clone() };
            Ok(spawn(client_loop.drive(worker)))
        })
        .collect::<anyhow::Result<_>>()?;
    let mut latencies = Histogram::<u64>::new(3)?;
    for task in tasks {
        latencies.add(task.await??)?;
    }
    let seconds = started.elapsed().as_secs_f64();
    let others = time_of_others(pids)?;
    wait_until_idle(pids).await?;
    let cpu = cpu_seconds(pids)? - cpu_before;
    let count = latencies.len() as f64;
    Ok(Measurement {
        operation: operation.to_owned(),
        clients,
        per_second: count / seconds,
        p50_ms: latencies.value_at_quantile(0.5) as f64 / 1e6,
        p99_ms: latencies.value_at_quantile(0.99) as f64 / 1e6,
        cpu_seconds_per_1000: cpu / count * 1000.0,
        others_percent: (others.busy - others_before.busy).max(0.0) * 100.0
            / (others.all - others_before.all),
        errors: errors.load(Ordering::Relaxed),
    })
}

/// Calls `run` for a warm-up, then measures it for `duration`. A node that was idle while another
/// system was measured must read its pages from disk again, and followers are idle the longest.
pub(crate) async fn with_warm_up(
    duration: Duration,
    run: impl AsyncFn(Duration) -> anyhow::Result<Measurement>,
) -> anyhow::Result<Measurement> {
    let warm_up = run(duration.mul_f64(WARM_UP_SHARE).min(WARM_UP_MAX)).await?;
    let measurement = run(duration).await?;
    Ok(Measurement { errors: warm_up.errors + measurement.errors, ..measurement })
}

/// The machine's CPU time, without the busy time of these nodes and of this process.
fn time_of_others(pids: &[u32]) -> anyhow::Result<MachineTime> {
    let ours = cpu_seconds(pids)? + cpu_seconds(&[std::process::id()])?;
    let machine = MachineTime::now()?;
    Ok(MachineTime { busy: machine.busy - ours, ..machine })
}

/// The number of clients that write the initial data.
pub(crate) const FILL_CLIENTS: usize = 64;

/// Performs the operation once for each index below `count`, spread over `workers`.
pub(crate) async fn run_once_each<W: Worker>(workers: Vec<W>, count: usize) -> anyhow::Result<()> {
    let clients = workers.len();
    let tasks = workers.into_iter().enumerate().map(|(first, mut worker)| {
        spawn(async move {
            for index in (first..count).step_by(clients) {
                worker.execute(index).await?;
            }
            anyhow::Ok(())
        })
    });
    for task in tasks.collect::<Vec<_>>() {
        task.await??;
    }
    Ok(())
}

/// Waits until these nodes have finished their background work, so that it is charged to them and
/// not to the next measurement.
pub(crate) async fn wait_until_idle(pids: &[u32]) -> anyhow::Result<()> {
    wait_until(IDLE_WAIT_MAX, "the nodes to become idle", async || {
        let before = cpu_seconds(pids)?;
        sleep(IDLE_SAMPLE).await;
        Ok(cpu_seconds(pids)? - before < IDLE_SAMPLE.as_secs_f64() / 3.0)
    })
    .await
}

/// The schedule of one client.
struct ClientLoop {
    first: Duration,
    /// The time between requests; zero in a closed loop.
    step: Duration,
    duration: Duration,
    errors: Arc<AtomicU64>,
}

impl ClientLoop {
    async fn drive(self, mut worker: impl Worker) -> anyhow::Result<Histogram<u64>> {
        let mut latencies = Histogram::<u64>::new(3)?;
        let timer = (!self.step.is_zero()).then(Timer::new).transpose()?;
        let started = now();
        let mut due = self.first;
        while started.elapsed().max(due) < self.duration {
            let since = match &timer {
                Some(timer) => timer.sleep_until(started + due).await.map(|()| due)?,
                None => started.elapsed(),
            };
            match worker.execute(NEXT_INDEX.fetch_add(INDEX_STEP, Ordering::Relaxed)).await {
                Ok(()) => {
                    let latency = started.elapsed().saturating_sub(since);
                    latencies.record(u64::try_from(latency.as_nanos())?)?;
                }
                Err(_) => {
                    self.errors.fetch_add(1, Ordering::Relaxed);
                }
            }
            due += self.step;
        }
        Ok(latencies)
    }
}

/// Shared by all clients and measurements, so that all keys are requested equally often.
static NEXT_INDEX: AtomicUsize = AtomicUsize::new(0);
/// A prime, so that the sequence reaches every key and never two adjacent keys in a row.
const INDEX_STEP: usize = 7_919;
const WARM_UP_SHARE: f64 = 0.3;
const WARM_UP_MAX: Duration = Duration::from_secs(1);
const IDLE_SAMPLE: Duration = Duration::from_millis(150);
const IDLE_WAIT_MAX: Duration = Duration::from_secs(120);
