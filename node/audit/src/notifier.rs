//! Waking a device's writer once for all requests that come together.
//!
//! The writer has a thread of its own, and to wake that costs more than a record does. Requests come in
//! bursts, as a read barrier or a commit lets them go: woken by the first, it would write one record, sleep,
//! and be woken by the second. So they ring a notifier, and a task among theirs wakes the writer after those that
//! were runnable have run. No record waits for one that is not there yet.

use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use conclave_ports::{Ports, yield_once};
use futures::task::AtomicWaker;
use tokio::sync::mpsc;

/// Stands between the requests and whoever waits for their records.
pub(crate) struct Notifier {
    signal: Waker,
    writer: Arc<AtomicWaker>,
}

impl Notifier {
    /// Its task ends when nobody can ring any more.
    pub(crate) fn start(ports: &Ports) -> Self {
        let (sender, mut signals) = mpsc::channel(1);
        let writer = Arc::new(AtomicWaker::new());
        let notifier = Self { signal: Arc::new(Signal(sender)).into(), writer: writer.clone() };
        let relay = async move {
            while signals.recv().await.is_some() {
                yield_once().await;
                writer.wake();
            }
        };
        ports.spawn.spawn("audit-notifier", Box::pin(relay));
        notifier
    }

    /// What is polled with the new context wakes `context` through the notifier.
    pub(crate) fn before(&self, context: &Context<'_>) -> Context<'_> {
        self.writer.register(context.waker());
        Context::from_waker(&self.signal)
    }
}

struct Signal(mpsc::Sender<()>);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        // Where it is full, a ring is on its way.
        let _ = self.0.try_send(());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::super::testing::Executor;
    use super::*;

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_burst_wakes_once_and_after_its_end() {
        let world = Arc::new(Executor::default());
        let (notifier, wakes) = (Notifier::start(&world.ports()), Arc::new(Wakes::default()));
        let writer = Waker::from(wakes.clone());
        for bursts in 0..3 {
            for _ in 0..5 {
                notifier.before(&Context::from_waker(&writer)).waker().wake_by_ref();
            }
            // The notifier's task has heard it, and gives the others a turn before it wakes anybody.
            world.run(yield_once());
            assert_eq!(wakes.0.load(Ordering::Relaxed), bursts);
            world.run(yield_once());
            assert_eq!(wakes.0.load(Ordering::Relaxed), bursts + 1);
        }
    }
}
