//! Load: clients that each have one request under way, as fast as they are answered or at a fixed
//! rate.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

use crate::procfs::{MachineTime, cpu_seconds};
use crate::runtime::{Alarm, now, pause, task, until};

/// One client: does the same thing again and again.
pub(crate) trait Work: Send + 'static {
    /// One operation, on the key of this turn.
    fn once(&mut self, turn: usize) -> impl Future<Output = anyhow::Result<()>> + Send;
}

/// How the clients are paced.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Pace {
    /// The next request goes as soon as the last is answered.
    Closed,
    /// So many requests a second, over all clients. A late answer makes the next request late, and
    /// its time counts from when it was due.
    Fixed(u32),
}

/// One point of a table.
#[derive(Clone, Serialize)]
pub(crate) struct Figures {
    pub(crate) operation: String,
    pub(crate) clients: usize,
    pub(crate) per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) cpu_seconds_per_1000: f64,
    /// The share of the machine that went neither to the nodes nor to their clients. Above 5 the point
    /// says little.
    pub(crate) others_percent: f64,
    pub(crate) errors: u64,
}

/// Head of a table of [`Figures`].
pub(crate) const TABLE_HEAD: &str =
    "| operation | clients | req/s | p50 ms | p99 ms | node CPU s per 1,000 | others % | errors |
|---|---|---|---|---|---|---|---|";

impl Figures {
    /// A row of the table.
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

/// Has every client of `works` work for `span`; `pids` are the nodes whose CPU time counts.
pub(crate) async fn run<W: Work>(
    operation: &str,
    works: Vec<W>,
    pace: Pace,
    span: Duration,
    pids: &[u32],
) -> anyhow::Result<Figures> {
    let clients = works.len();
    let errors = Arc::new(AtomicU64::new(0));
    let (cpu_before, others_before) = (cpu_seconds(pids)?, time_of_others(pids)?);
    let begun = now();
    let tasks: Vec<_> = works
        .into_iter()
        .enumerate()
        .map(|(number, work)| {
            let step = match pace {
                Pace::Closed => Duration::ZERO,
                Pace::Fixed(rate) => Duration::from_secs(1) * u32::try_from(clients)? / rate,
            };
            let first = step * u32::try_from(number)? / u32::try_from(clients)?;
            let loop_ = Loop { first, step, span, errors: errors.clone() };
            Ok(task(loop_.drive(work)))
        })
        .collect::<anyhow::Result<_>>()?;
    let mut latencies = Histogram::<u64>::new(3)?;
    for task in tasks {
        latencies.add(task.await??)?;
    }
    let seconds = begun.elapsed().as_secs_f64();
    let others = time_of_others(pids)?;
    settle(pids).await?;
    let cpu = cpu_seconds(pids)? - cpu_before;
    let count = latencies.len() as f64;
    Ok(Figures {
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

/// The figures of `run` for `span`, after it ran for a share of that. A node that rested while others were measured
/// has to fetch its pages from the disk again, and followers rest longest.
pub(crate) async fn warmed_up(
    span: Duration,
    run: impl AsyncFn(Duration) -> anyhow::Result<Figures>,
) -> anyhow::Result<Figures> {
    let warm_up = run(span.mul_f64(WARM_UP_SHARE)).await?;
    let figures = run(span).await?;
    Ok(Figures { errors: warm_up.errors + figures.errors, ..figures })
}

/// The machine's time, where what these nodes and this process have used does not count as busy.
fn time_of_others(pids: &[u32]) -> anyhow::Result<MachineTime> {
    let ours = cpu_seconds(pids)? + cpu_seconds(&[std::process::id()])?;
    let machine = MachineTime::now()?;
    Ok(MachineTime { busy: machine.busy - ours, ..machine })
}

/// Clients that write at first what is to be there.
pub(crate) const FILLERS: usize = 64;

/// Has the clients of `works` go through the turns up to `count` together, each turn once.
pub(crate) async fn each<W: Work>(works: Vec<W>, count: usize) -> anyhow::Result<()> {
    let clients = works.len();
    let tasks = works.into_iter().enumerate().map(|(first, mut work)| {
        task(async move {
            for turn in (first..count).step_by(clients) {
                work.once(turn).await?;
            }
            anyhow::Ok(())
        })
    });
    for task in tasks.collect::<Vec<_>>() {
        task.await??;
    }
    Ok(())
}

/// Waits until these nodes have done what they put off: it is theirs, and not of who is measured next.
pub(crate) async fn settle(pids: &[u32]) -> anyhow::Result<()> {
    until(SETTLE_MAX, "the nodes to become idle", async || {
        let before = cpu_seconds(pids)?;
        pause(SETTLE_LOOK).await;
        Ok(cpu_seconds(pids)? - before < SETTLE_LOOK.as_secs_f64() / 3.0)
    })
    .await
}

/// One client's loop.
struct Loop {
    first: Duration,
    /// Zero: as fast as it goes.
    step: Duration,
    span: Duration,
    errors: Arc<AtomicU64>,
}

impl Loop {
    async fn drive(self, mut work: impl Work) -> anyhow::Result<Histogram<u64>> {
        let mut latencies = Histogram::<u64>::new(3)?;
        let alarm = (!self.step.is_zero()).then(Alarm::new).transpose()?;
        let begun = now();
        let mut due = self.first;
        while begun.elapsed().max(due) < self.span {
            let since = match &alarm {
                Some(alarm) => alarm.at(begun + due).await.map(|()| due)?,
                None => begun.elapsed(),
            };
            match work.once(TURN.fetch_add(TURN_STEP, Ordering::Relaxed)).await {
                Ok(()) => {
                    let spent = begun.elapsed().saturating_sub(since);
                    latencies.record(u64::try_from(spent.as_nanos())?)?;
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

/// All clients of all points go on one walk through the keys, so that no key is asked for more than another.
static TURN: AtomicUsize = AtomicUsize::new(0);
/// A prime, so that the walk meets every key, and no two neighbours in a row.
const TURN_STEP: usize = 7_919;
/// Three seconds for ten.
const WARM_UP_SHARE: f64 = 0.3;
const SETTLE_LOOK: Duration = Duration::from_millis(150);
const SETTLE_MAX: Duration = Duration::from_secs(120);
