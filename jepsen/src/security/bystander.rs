//! Measures a node's memory and the latency of an unrelated client during an attack.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::TestCase;
use crate::http::{NodeClient, Request};
use crate::response::ResponseExt;
use crate::{task, time};

/// The measurements of one period.
pub(super) struct Samples {
    /// The latencies of the bystander's reads; never empty.
    times: Vec<Duration>,
    /// The node's resident memory at the start.
    before_kib: u64,
    peak_kib: u64,
}

impl Samples {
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
pub(super) async fn idle(case: &TestCase) -> anyhow::Result<Samples> {
    let wait = async {
        time::sleep(IDLE_PERIOD).await;
        Ok(())
    };
    Ok(during(case, wait).await?.1)
}

/// Measures the node while `work` runs. The bystander is a separate task, so that `work` does not
/// delay it.
pub(super) async fn during<T>(
    case: &TestCase,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<(T, Samples)> {
    let (before_kib, ended) = (case.node.resident_kib()?, Arc::new(AtomicBool::new(false)));
    let bystander = task::spawn(watch(case.root(), before_kib, ended.clone()));
    let outcome = work.await;
    ended.store(true, Ordering::Relaxed);
    Ok((outcome?, bystander.await??))
}

async fn watch(
    caller: NodeClient,
    before_kib: u64,
    ended: Arc<AtomicBool>,
) -> anyhow::Result<Samples> {
    let mut session = caller.session().await?;
    let request = Request::get("sys/mounts", &caller.token);
    let (mut times, mut peak_kib) = (Vec::new(), before_kib);
    while times.is_empty() || !ended.load(Ordering::Relaxed) {
        let start = time::now();
        session.send(&request).await?.check(&[200], "a bystander's read")?;
        times.push(start.elapsed());
        peak_kib = peak_kib.max(caller.resident_kib()?);
        time::sleep(BETWEEN_READS).await;
    }
    Ok(Samples { times, before_kib, peak_kib })
}

const IDLE_PERIOD: Duration = Duration::from_secs(4);
const BETWEEN_READS: Duration = Duration::from_millis(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pooled_samples_share_one_p99_and_one_baseline() {
        let slice = |ms, count, before_kib, peak_kib| Samples {
            times: vec![Duration::from_millis(ms); count],
            before_kib,
            peak_kib,
        };
        let all =
            Samples::pooled(vec![slice(9, 1, 10, 20), slice(1, 297, 20, 30), slice(5, 2, 25, 28)]);
        assert_eq!((all.p99(), all.growth_kib()), (Duration::from_millis(5), 20));
    }
}
