//! Waking a device's writer once for all requests that come together.
//!
//! The writer has a thread of its own, and to wake that costs more than a record does. Requests come in
//! bursts, as a read barrier or a commit lets them go: woken by the first, it would write one record, sleep,
//! and be woken by the second. So they ring a bell, and a task among theirs wakes the writer after those that
//! were runnable have run. No record waits for one that is not there yet.

use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use conclave_ports::{Ports, yield_once};
use futures::task::AtomicWaker;
use tokio::sync::mpsc;

/// Stands between the requests and whoever waits for their records.
pub(crate) struct Bell {
    ring: Waker,
    sleeper: Arc<AtomicWaker>,
}

impl Bell {
    /// Its task ends when nobody can ring any more.
    pub(crate) fn start(ports: &Ports) -> Self {
        let (button, mut rings) = mpsc::channel(1);
        let sleeper = Arc::new(AtomicWaker::new());
        let bell = Self { ring: Arc::new(Button(button)).into(), sleeper: sleeper.clone() };
        let pass_on = async move {
            while rings.recv().await.is_some() {
                yield_once().await;
                sleeper.wake();
            }
        };
        ports.spawn.spawn("audit-bell", Box::pin(pass_on));
        bell
    }

    /// What is polled with the new context wakes `context` through the bell.
    pub(crate) fn before(&self, context: &Context<'_>) -> Context<'_> {
        self.sleeper.register(context.waker());
        Context::from_waker(&self.ring)
    }
}

struct Button(mpsc::Sender<()>);

impl Wake for Button {
    fn wake(self: Arc<Self>) {
        // Where it is full, a ring is on its way.
        let _ = self.0.try_send(());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::super::testing::World;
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
        let world = Arc::new(World::default());
        let (bell, wakes) = (Bell::start(&world.ports()), Arc::new(Wakes::default()));
        let sleeper = Waker::from(wakes.clone());
        for bursts in 0..3 {
            for _ in 0..5 {
                bell.before(&Context::from_waker(&sleeper)).waker().wake_by_ref();
            }
            // The bell's task has heard it, and gives the others a turn before it wakes anybody.
            world.run(yield_once());
            assert_eq!(wakes.0.load(Ordering::Relaxed), bursts);
            world.run(yield_once());
            assert_eq!(wakes.0.load(Ordering::Relaxed), bursts + 1);
        }
    }
}
