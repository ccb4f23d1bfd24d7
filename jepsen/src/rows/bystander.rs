//! What somebody else sees of a node while something is done to it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::{Caller, Cell, Request};
use crate::pace;

/// What was seen.
pub(super) struct Seen {
    /// Of the bystander's reads.
    pub(super) p99: Duration,
    /// The most that the node's resident memory was above what it was at first.
    pub(super) growth_kib: u64,
}

/// While nothing else happens.
pub(super) async fn at_rest(cell: &Cell) -> anyhow::Result<Seen> {
    let rest = async {
        pace::pause(REST).await;
        Ok(())
    };
    Ok(during(cell, rest).await?.1)
}

/// What comes of `work`, and what was seen meanwhile. The bystander is a task of its own, so that it
/// does not wait for the thread that does the work.
pub(super) async fn during<T>(
    cell: &Cell,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<(T, Seen)> {
    let (before_kib, ended) = (cell.node.resident_kib()?, Arc::new(AtomicBool::new(false)));
    let bystander = pace::task(watch(cell.root(), before_kib, ended.clone()));
    let outcome = work.await;
    ended.store(true, Ordering::Relaxed);
    Ok((outcome?, bystander.await??))
}

async fn watch(caller: Caller, before_kib: u64, ended: Arc<AtomicBool>) -> anyhow::Result<Seen> {
    let mut session = caller.door.session().await?;
    let (target, token) = ("/v1/sys/mounts", &caller.token);
    let request = Request { method: "GET", target, token, headers: &[], body: b"" };
    let (mut times, mut peak_kib) = (Vec::new(), before_kib);
    while times.is_empty() || !ended.load(Ordering::Relaxed) {
        let begun = pace::now();
        session.ask(&request).await?.is(&[200], "a bystander's read")?;
        times.push(begun.elapsed());
        peak_kib = peak_kib.max(caller.door.resident_kib()?);
        pace::pause(BETWEEN_READS).await;
    }
    times.sort_unstable();
    Ok(Seen { p99: times[times.len() * 99 / 100], growth_kib: peak_kib - before_kib })
}

const REST: Duration = Duration::from_secs(4);
const BETWEEN_READS: Duration = Duration::from_millis(2);
