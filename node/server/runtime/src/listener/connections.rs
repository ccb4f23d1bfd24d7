//! Tracks a listener's open connections, and evicts idle ones at the limit.
//!
//! Idle connections are cheap for an attacker, so they must never make a new client wait. Those
//! that have sent nothing are evicted first, and then those that have been idle longest.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, watch};

pub(super) struct Connections {
    /// The open connections, keyed by the order in which they were accepted.
    open: Mutex<BTreeMap<u64, Arc<Activity>>>,
    /// The number of connections accepted so far. It is also the logical clock for [`Activity`].
    accepted: Arc<AtomicU64>,
    open_max: usize,
    /// Each connection's task holds a receiver, so the channel closes when all have ended.
    running: watch::Sender<()>,
}

/// When a connection last carried data.
pub(super) struct Activity {
    clock: Arc<AtomicU64>,
    last: AtomicU64,
    has_sent: AtomicBool,
    evicted: Notify,
}

/// A connection's entry, removed on drop.
pub(super) struct Connection {
    all: Arc<Connections>,
    number: u64,
    pub(super) activity: Arc<Activity>,
    _running: watch::Receiver<()>,
}

impl Connections {
    pub(super) fn new(open_max: usize) -> Arc<Self> {
        let (open, accepted, running) = Default::default();
        Arc::new(Self { open, accepted, open_max, running })
    }

    /// Registers a connection, and evicts others if there is no room.
    pub(super) fn add(self: &Arc<Self>) -> Connection {
        let number = self.accepted.fetch_add(1, Relaxed) + 1;
        let activity = Arc::new(Activity {
            clock: self.accepted.clone(),
            last: number.into(),
            has_sent: false.into(),
            evicted: Notify::new(),
        });
        let mut open = self.open();
        if open.len() >= self.open_max {
            // Evict in batches, so that the scan is rare. Spare the newest connections, which have
            // had no time to send.
            let batch = self.open_max.div_ceil(32);
            let rank = |(accepted, activity): (&u64, &Arc<Activity>)| {
                let is_new = number - accepted <= batch as u64;
                (is_new || activity.has_sent.load(Relaxed), activity.last.load(Relaxed), *accepted)
            };
            let mut ranked: Vec<_> = open.iter().map(rank).collect();
            ranked.sort_unstable();
            for evicted in ranked.iter().take(batch).filter_map(|(.., number)| open.remove(number))
            {
                evicted.evicted.notify_one();
                metrics::counter!("conclave_connections_evicted_total").increment(1);
            }
        }
        open.insert(number, activity.clone());
        Connection { all: self.clone(), number, activity, _running: self.running.subscribe() }
    }

    /// Completes when no connection is left.
    pub(super) async fn drained(&self) {
        self.running.closed().await;
    }

    fn open(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Activity>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Activity {
    /// Records that data was read or written.
    pub(super) fn touch(&self) {
        self.has_sent.store(true, Relaxed);
        self.last.store(self.clock.load(Relaxed), Relaxed);
    }

    /// Completes when the connection must be closed to make room.
    pub(super) async fn evicted(&self) {
        self.evicted.notified().await;
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.all.open().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn is_evicted(connection: &Connection) -> bool {
        connection.activity.evicted().now_or_never().is_some()
    }

    #[test]
    fn silent_connections_are_evicted_before_clients() {
        let all = Connections::new(64);
        let client = all.add();
        client.activity.touch();
        let silent: Vec<_> = (0..1000).map(|_| all.add()).collect();
        assert!(!is_evicted(&client) && is_evicted(&silent[0]) && !is_evicted(&silent[999]));
        assert!(all.open().len() <= 64);
    }

    #[test]
    fn among_clients_the_longest_idle_is_evicted() {
        let all = Connections::new(64);
        let busy = all.add();
        let mut idle = Vec::new();
        for _ in 0..100 {
            idle.push(all.add());
            idle.last().unwrap().activity.touch();
            busy.activity.touch();
        }
        assert!(!is_evicted(&busy) && is_evicted(&idle[0]) && !is_evicted(&idle[99]));
        assert!(all.drained().now_or_never().is_none());
        drop((busy, idle));
        assert!(all.drained().now_or_never().is_some());
    }
}
