//! Bounds the TLS handshakes in progress on the peer port without making any connection wait.
//!
//! When the table is full, a new connection evicts another. The victim is idle if possible, then
//! from the source address with the most connections, then the oldest. A member sends its first
//! bytes at once and finishes within a round trip or two, so idle connections evict each other.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

pub(crate) const HANDSHAKES_MAX: usize = 128;
/// This many of the newest connections never count as idle, as their first bytes may be in flight.
const NEWEST_COUNT: u64 = 32;

/// The handshakes in progress.
#[derive(Clone, Default)]
pub(crate) struct Handshakes(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    next_id: u64,
    pending: BTreeMap<u64, Pending>,
}

struct Pending {
    source: IpAddr,
    silent: bool,
    /// Dropping it signals the eviction.
    _evict: oneshot::Sender<()>,
}

/// One entry of the table, removed on drop.
pub(crate) struct Handshake {
    table: Handshakes,
    id: u64,
}

impl Handshakes {
    /// Adds a handshake. The receiver completes if it is evicted.
    pub(crate) fn begin(&self, source: IpAddr) -> (Handshake, oneshot::Receiver<()>) {
        let mut table = self.lock();
        if table.pending.len() >= HANDSHAKES_MAX {
            table.evict();
        }
        let (id, (evict, evicted)) = (table.next_id, oneshot::channel());
        table.next_id += 1;
        table.pending.insert(id, Pending { source, silent: true, _evict: evict });
        (Handshake { table: self.clone(), id }, evicted)
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn evict(&mut self) {
        let mut counts = BTreeMap::<IpAddr, usize>::new();
        for pending in self.pending.values() {
            *counts.entry(pending.source).or_default() += 1;
        }
        let ranks = self.pending.iter().map(|(id, one)| {
            let is_idle = one.silent && self.next_id - *id > NEWEST_COUNT;
            (is_idle, counts.get(&one.source), one.silent, Reverse(*id))
        });
        if let Some((_, _, _, Reverse(id))) = ranks.max() {
            self.pending.remove(&id);
        }
    }
}

impl Handshake {
    /// Records that the client has sent something.
    pub(crate) fn received_data(&self) {
        if let Some(pending) = self.table.lock().pending.get_mut(&self.id) {
            pending.silent = false;
        }
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        self.table.lock().pending.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    #[test]
    fn idle_connections_from_many_sources_evict_no_member() {
        let table = Handshakes::default();
        let mut member = [(); 4].map(|()| table.begin(IpAddr::from([192, 0, 2, 1])));
        for (handshake, _) in &member {
            handshake.received_data();
        }
        let _idle: Vec<_> =
            (0..=u8::MAX).map(|host| table.begin(IpAddr::from([198, 51, 100, host]))).collect();
        for (_, evicted) in &mut member {
            assert_eq!(evicted.try_recv(), Err(TryRecvError::Empty));
        }
    }

    #[test]
    fn a_flood_evicts_neither_another_source_nor_a_client_that_sends() {
        let table = Handshakes::default();
        let (crowded, other) = (IpAddr::from([192, 0, 2, 1]), IpAddr::from([192, 0, 2, 2]));
        let (_other, mut other_evicted) = table.begin(other);
        let (sending, mut sending_evicted) = table.begin(crowded);
        sending.received_data();
        let mut idle: Vec<_> = (0..3 * HANDSHAKES_MAX).map(|_| table.begin(crowded)).collect();
        assert_eq!(table.lock().pending.len(), HANDSHAKES_MAX);
        assert_eq!(other_evicted.try_recv(), Err(TryRecvError::Empty));
        assert_eq!(sending_evicted.try_recv(), Err(TryRecvError::Empty));
        assert_eq!(idle[0].1.try_recv(), Err(TryRecvError::Closed));
        drop(idle);
        assert_eq!(table.lock().pending.len(), 2);
    }
}
