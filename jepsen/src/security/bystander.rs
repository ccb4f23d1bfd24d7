//! Measures a node's memory and the latency of an unrelated client during an attack.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::{Caller, Cell, Request};
use crate::time;

/// The measurements of one period.
pub(super) struct Seen {
    /// The latencies of the bystander's reads; never empty.
    times: Vec<Duration>,
    /// The node's resident memory at the start.
    before_kib: u64,
    peak_kib: u64,
}

impl Seen {
    /// Merges consecutive periods. Memory growth counts from the start of the first.
    pub(super) fn pooled(slices: Vec<Self>) -> Self {
        let join = |mut all: Self, next: Self| {
            all.times.extend(next.times);
            Self { peak_kib: all.peak_kib.max(next.peak_kib), ..all }
        };
        slices.into_iter().reduce(join).expect("there is a slice")
    }

    pub(super) fn p99(&self) -> Duration {
        *self.times.clone().select_nth_unstable(self.times.len() * 99 / 100).1
    }

    /// The peak growth of the node's resident memory.
    pub(super) fn growth_kib(&self) -> u64 {
        self.peak_kib - self.before_kib
    }
}

/// Measures an idle node.
pub(super) async fn at_rest(cell: &Cell) -> anyhow::Result<Seen> {
    let rest = async {
        time::pause(REST).await;
        Ok(())
    };
    Ok(during(cell, rest).await?.1)
}

/// Measures the node while `work` runs. The bystander is a separate task, so that `work` does not
/// delay it.
pub(super) async fn during<T>(
    cell: &Cell,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<(T, Seen)> {
    let (before_kib, ended) = (cell.node.resident_kib()?, Arc::new(AtomicBool::new(false)));
    let bystander = time::task(watch(cell.root(), before_kib, ended.clone()));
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
        let begun = time::now();
        session.ask(&request).await?.is(&[200], "a bystander's read")?;
        times.push(begun.elapsed());
        peak_kib = peak_kib.max(caller.door.resident_kib()?);
        time::pause(BETWEEN_READS).await;
    }
    Ok(Seen { times, before_kib, peak_kib })
}

const REST: Duration = Duration::from_secs(4);
const BETWEEN_READS: Duration = Duration::from_millis(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_are_judged_as_one() {
        let slice = |ms, count, before_kib, peak_kib| Seen {
            times: vec![Duration::from_millis(ms); count],
            before_kib,
            peak_kib,
        };
        let all =
            Seen::pooled(vec![slice(9, 1, 10, 20), slice(1, 297, 20, 30), slice(5, 2, 25, 28)]);
        assert_eq!((all.p99(), all.growth_kib()), (Duration::from_millis(5), 20));
    }
}
