//! Delays new log entries while compaction frees the space for them.
//!
//! Writes can fill the log faster than a snapshot is built. They would then fail, or take the space
//! that the snapshot needs. The delay is bounded, so a compaction that is stuck only slows them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conclave_ports::Clock;
use conclave_proto::v1::AppendRequest;
use futures::StreamExt;
use futures::stream::BoxStream;

/// Set by [`crate::compaction`], and awaited before a proposal or an append.
pub(crate) struct Backpressure {
    is_on: AtomicBool,
    clock: Arc<dyn Clock>,
    delay_max: Duration,
}

impl Backpressure {
    pub(crate) fn new(clock: Arc<dyn Clock>, delay_max: Duration) -> Arc<Self> {
        Arc::new(Self { is_on: AtomicBool::new(false), clock, delay_max })
    }

    pub(crate) fn set(&self, is_on: bool) {
        self.is_on.store(is_on, Ordering::Relaxed);
    }

    /// Delays the requests that have entries. A follower may have less space than its leader.
    pub(crate) fn delay(
        self: &Arc<Self>,
        requests: BoxStream<'static, AppendRequest>,
    ) -> BoxStream<'static, AppendRequest> {
        let next = |(this, mut requests): (Arc<Self>, BoxStream<'static, AppendRequest>)| async {
            let request = requests.next().await?;
            if !request.entries.is_empty() {
                this.wait().await;
            }
            Some((request, (this, requests)))
        };
        futures::stream::unfold((self.clone(), requests), next).fuse().boxed()
    }

    pub(crate) async fn wait(&self) {
        for _ in (0..POLLS).take_while(|_| self.is_on.load(Ordering::Relaxed)) {
            self.clock.sleep(self.delay_max / POLLS).await;
        }
    }
}

const POLLS: u32 = 32;
