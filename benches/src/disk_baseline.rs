//! The disk's sync latency, which is the lower bound for a durable write.

use std::time::Duration;

use hdrhistogram::Histogram;
use rustix::fs::{FallocateFlags, fallocate, fdatasync};

use crate::runtime::now;

/// The rate and latency of one writer's syncs.
pub(crate) struct SyncLatency {
    pub(crate) per_second: f64,
    pub(crate) p50_us: f64,
    pub(crate) p99_us: f64,
}

/// Overwrites 512 B blocks of a preallocated, zeroed file, each followed by `fdatasync`.
pub(crate) fn measure(duration: Duration) -> anyhow::Result<SyncLatency> {
    let file = tempfile::tempfile()?;
    fallocate(&file, FallocateFlags::empty(), 0, FILE_BYTES)?;
    let zeros = vec![0; 1 << 20];
    for offset in (0..FILE_BYTES).step_by(zeros.len()) {
        rustix::io::pwrite(&file, &zeros, offset)?;
    }
    fdatasync(&file)?;
    let block = [7; 512];
    let mut latencies = Histogram::<u64>::new(3)?;
    let started = now();
    let mut offset = 0;
    while started.elapsed() < duration {
        let sync_started = now();
        rustix::io::pwrite(&file, &block, offset)?;
        fdatasync(&file)?;
        latencies.record(u64::try_from(sync_started.elapsed().as_nanos())?)?;
        offset = (offset + 512) % FILE_BYTES;
    }
    Ok(SyncLatency {
        per_second: latencies.len() as f64 / started.elapsed().as_secs_f64(),
        p50_us: latencies.value_at_quantile(0.5) as f64 / 1e3,
        p99_us: latencies.value_at_quantile(0.99) as f64 / 1e3,
    })
}

const FILE_BYTES: u64 = 64 << 20;
