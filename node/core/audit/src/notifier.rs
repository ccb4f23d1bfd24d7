//! Coalesces the wake-ups of a device's writer.
//!
//! Waking the writer's thread costs more than writing a record, and requests arrive in bursts. A
//! relay task therefore yields to the runnable requests and then wakes the writer once.

use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use conclave_ports::{Ports, yield_once};
use futures::task::AtomicWaker;
use tokio::sync::mpsc;

pub(crate) struct Notifier {
    signal: Waker,
    writer: Arc<AtomicWaker>,
}

impl Notifier {
    /// Starts the relay task, which ends when its last waker is dropped.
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

    /// Returns a context that wakes `context` through the relay.
    pub(crate) fn relay_context(&self, context: &Context<'_>) -> Context<'_> {
        self.writer.register(context.waker());
        Context::from_waker(&self.signal)
    }
}

struct Signal(mpsc::Sender<()>);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        // A full channel means that a wake-up is already pending.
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
    fn a_burst_wakes_the_writer_once() {
        let executor = Arc::new(Executor::default());
        let (notifier, wakes) = (Notifier::start(&executor.ports()), Arc::new(Wakes::default()));
        let writer = Waker::from(wakes.clone());
        for bursts in 0..3 {
            for _ in 0..5 {
                notifier.relay_context(&Context::from_waker(&writer)).waker().wake_by_ref();
            }
            // The relay has received the signal, and yields once before it wakes the writer.
            executor.run(yield_once());
            assert_eq!(wakes.0.load(Ordering::Relaxed), bursts);
            executor.run(yield_once());
            assert_eq!(wakes.0.load(Ordering::Relaxed), bursts + 1);
        }
    }
}
