//! The write loads: the initial fill, and a steady background rate.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use conclave_sdk::Client;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

use crate::runtime;

/// Writes `count` secrets of `value_bytes` below `folder`, concurrently.
pub(crate) async fn fill(
    client: &Client,
    folder: &'static str,
    count: usize,
    value_bytes: usize,
) -> anyhow::Result<()> {
    let next = Arc::new(AtomicU64::new(0));
    let value = json!({"v": "x".repeat(value_bytes)}).to_string();
    let clients = if value_bytes > LARGE_BYTES { FILL_LARGE } else { FILL_SMALL };
    let tasks: Vec<_> = (0..clients)
        .map(|_| {
            let (kv, next, value) = (client.kv("secret"), next.clone(), value.clone());
            runtime::spawn(async move {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= count as u64 {
                        return Ok::<_, conclave_sdk::Error>(());
                    }
                    // A thousand secrets per folder, as in a realistic layout.
                    let path = format!("{folder}/{}/{number}", number / 1_000);
                    kv.put(&path, value.clone().into_bytes(), None).await?;
                }
            })
        })
        .collect();
    for task in tasks {
        task.await??;
    }
    Ok(())
}

/// An open-loop load: it sends writes at a fixed rate without waiting for responses.
pub(crate) struct SteadyWrites {
    log: Arc<Log>,
    task: JoinHandle<()>,
}

#[derive(Default)]
struct Log {
    stopped: AtomicBool,
    acknowledged: Mutex<Vec<Acknowledged>>,
    errors: AtomicU64,
    /// Writes that were not sent, because too many were in flight.
    skipped: AtomicU64,
}

#[derive(Clone, Copy)]
struct Acknowledged {
    at: Instant,
    latency: Duration,
}

/// The writes of one period.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct WriteStats {
    /// The longest time without an acknowledged write.
    pub(crate) gap: Duration,
    /// When that gap ended, from the start of the period.
    pub(crate) gap_end: Duration,
    pub(crate) latency_p99: Duration,
    pub(crate) per_second: f64,
}

impl SteadyWrites {
    pub(crate) fn start(client: &Client, per_second: u64) -> Self {
        let log = Arc::new(Log::default());
        let task = runtime::spawn(drive(client.clone(), per_second, log.clone()));
        Self { log, task }
    }

    /// The statistics of the writes that were acknowledged between two instants.
    pub(crate) fn between(&self, from: Instant, to: Instant) -> WriteStats {
        let mut writes: Vec<_> = self.log.acknowledged.lock().expect("no panic").clone();
        writes.retain(|write| write.at >= from && write.at <= to);
        writes.sort_by_key(|write| write.at);
        let mut last = from;
        let (mut gap, mut gap_end) = (Duration::ZERO, Duration::ZERO);
        for at in writes.iter().map(|write| write.at).chain([to]) {
            (gap, gap_end) = (gap, gap_end).max((at - last, at - from));
            last = at;
        }
        let mut latencies: Vec<_> = writes.iter().map(|write| write.latency).collect();
        latencies.sort();
        let latency_p99 = latencies.get(latencies.len() * 99 / 100).copied().unwrap_or_default();
        let per_second = writes.len() as f64 / (to - from).as_secs_f64();
        WriteStats { gap, gap_end, latency_p99, per_second }
    }

    /// Stops the load. Returns the numbers of failed and of skipped writes.
    pub(crate) async fn stop(self) -> anyhow::Result<(u64, u64)> {
        self.log.stopped.store(true, Ordering::Release);
        self.task.await?;
        let of = |count: &AtomicU64| count.load(Ordering::Relaxed);
        Ok((of(&self.log.errors), of(&self.log.skipped)))
    }
}

async fn drive(client: Client, per_second: u64, log: Arc<Log>) {
    let in_flight = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
    let value = json!({"v": "y".repeat(SMALL_VALUE_BYTES)}).to_string();
    let started = runtime::now();
    let mut sent = 0;
    while !log.stopped.load(Ordering::Acquire) {
        let due = (started.elapsed().as_secs_f64() * per_second as f64) as u64;
        for number in sent..due {
            let Ok(permit) = in_flight.clone().try_acquire_owned() else {
                log.skipped.fetch_add(1, Ordering::Relaxed);
                continue;
            };
            let (kv, log, value) = (client.kv("secret"), log.clone(), value.clone());
            drop(runtime::spawn(async move {
                let sent = runtime::now();
                let path = format!("steady/{}", number % STEADY_KEYS);
                match kv.put(&path, value.into_bytes(), None).await {
                    Ok(_) => {
                        let write = Acknowledged { at: runtime::now(), latency: sent.elapsed() };
                        log.acknowledged.lock().expect("no panic").push(write);
                    }
                    Err(_) => {
                        log.errors.fetch_add(1, Ordering::Relaxed);
                    }
                }
                drop(permit);
            }));
        }
        sent = due;
        runtime::sleep(TICK).await;
    }
    let _all = in_flight.acquire_many(IN_FLIGHT_MAX as u32).await;
}

/// The value size of the small secrets and of the steady writes.
pub(crate) const SMALL_VALUE_BYTES: usize = 300;
const LARGE_BYTES: usize = 16 << 10;
const FILL_LARGE: usize = 16;
const FILL_SMALL: usize = 64;
const STEADY_KEYS: u64 = 100_000;
const IN_FLIGHT_MAX: usize = 4_096;
const TICK: Duration = Duration::from_millis(2);
