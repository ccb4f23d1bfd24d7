//! The time that a request gives to one check.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use conclave_ports::Clock;

pub(super) const BUDGET: Duration = Duration::from_millis(200);

pub(super) struct Budget<'c> {
    clock: &'c dyn Clock,
    pub(super) spent: Duration,
}

impl<'c> Budget<'c> {
    pub(super) fn new(clock: &'c dyn Clock) -> Self {
        Self { clock, spent: Duration::ZERO }
    }

    pub(super) fn is_spent(&self) -> bool {
        self.spent >= BUDGET
    }

    /// Runs `work` until it ends, or until it yields after the budget is spent. One step costs at
    /// most a quarter of the budget, so that a single stall of the machine fails no check.
    pub(super) async fn run<F: Future>(&mut self, work: F) -> Option<F::Output> {
        let (mut work, mut last) = (pin!(work), self.clock.monotonic());
        poll_fn(|cx| {
            let poll = work.as_mut().poll(cx);
            let now = self.clock.monotonic();
            self.spent += now.saturating_sub(std::mem::replace(&mut last, now)).min(BUDGET / 4);
            match poll {
                Poll::Pending if self.is_spent() => Poll::Ready(None),
                poll => poll.map(Some),
            }
        })
        .await
    }
}
