//! Counts operations and times the requests to each mount, for the series that Vault exports.
//!
//! A node records nothing unless it emulates Vault. Recording allocates only for the first request to
//! a mount.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{PoisonError, RwLock};
use std::time::Duration;

use conclave_barrier::NamespaceId;

use crate::Operation;

/// The counters of an unsealed node.
#[derive(Default)]
pub(crate) struct Activity {
    is_on: bool,
    events: [AtomicU64; Event::ALL.len()],
    routes: RwLock<Routes>,
}

#[derive(Default)]
struct Routes {
    /// By namespace and mount path.
    mounts: BTreeMap<NamespaceId, BTreeMap<String, Box<Timers>>>,
    /// The mounts beyond [`MOUNTS_MAX`], together.
    others: Timers,
    /// The number of entries in `mounts`.
    mount_count: usize,
}

/// A timer for each of [`OPERATIONS`].
type Timers = [Timer; OPERATIONS.len()];

#[derive(Default)]
struct Timer {
    sum_us: AtomicU64,
    /// Bucket `n` counts durations below 2^n microseconds. The last has no upper bound.
    buckets: [AtomicU64; BUCKETS],
}

/// The current values of one series.
pub struct Series {
    /// Vault's dotted name, without the prefix.
    pub name: String,
    /// The number of operations.
    pub count: u64,
    /// Their total duration; `None` if they are not timed.
    pub sum_ms: Option<f64>,
    /// The upper bound in milliseconds and the cumulative count of each bucket.
    pub buckets: Vec<(f64, f64)>,
}

macro_rules! events {
    ($($(#[$doc:meta])* $variant:ident $name:literal,)*) => {
        /// An operation that is counted, but not timed.
        #[derive(Clone, Copy)]
        pub enum Event {
            $($(#[$doc])* $variant,)*
        }

        impl Event {
            /// Each event with Vault's name for it.
            const ALL: &[(Self, &str)] = &[$((Self::$variant, $name)),*];
        }
    };
}

events! {
    /// A request was checked against its token.
    TokenCheck "core.check_token",
    /// A valid token's policies were compiled, or taken from the cache.
    AclFetch "core.fetch_acl_and_token",
    /// The renewal of a lease was requested.
    LeaseRenewal "expire.renew",
    /// A token was renewed.
    TokenRenewal "expire.renew-token",
    /// A lease expired, or a lease or token was revoked by name.
    Revocation "expire.revoke",
    /// A token's leases were revoked with it.
    RevocationByToken "expire.revoke-by-token",
    /// A prefix was revoked by force.
    ForcedRevocation "expire.revoke-force",
    /// A prefix was revoked.
    PrefixRevocation "expire.revoke-prefix",
    /// A policy was deleted.
    PolicyDeletion "policy.delete_policy",
    /// A policy was read, or applied to a request.
    PolicyRead "policy.get_policy",
    /// The policies were listed.
    PolicyListing "policy.list_policies",
    /// A policy was written.
    PolicyWrite "policy.set_policy",
    /// A token was looked up.
    TokenLookup "token.lookup",
    /// A token was revoked without its children.
    OrphaningRevocation "token.revoke",
    /// A token was revoked with its children.
    TreeRevocation "token.revoke-tree",
    /// A token was revoked, or lost one of its uses.
    TokenChange "token.store",
}

impl Activity {
    pub(crate) fn new(is_on: bool) -> Self {
        Self { is_on, ..Self::default() }
    }

    pub(crate) fn is_on(&self) -> bool {
        self.is_on
    }

    pub(crate) fn add(&self, event: Event, count: usize) {
        if self.is_on {
            self.events[event as usize].fetch_add(count as u64, Relaxed);
        }
    }

    /// Records a request to the mount at `path`. `creates` tells a creation from an update.
    pub(crate) fn time(
        &self,
        (namespace, path): (NamespaceId, &str),
        (operation, creates): (Operation, bool),
        took: Duration,
    ) {
        let index = match operation {
            Operation::Write if creates => 0,
            Operation::Write => 1,
            Operation::Read => 2,
            Operation::List => 3,
            Operation::Delete => 4,
            Operation::Patch => 5,
            Operation::Scan => 6,
        };
        let routes = self.routes.read().unwrap_or_else(PoisonError::into_inner);
        let known = routes.mounts.get(&namespace).and_then(|mounts| mounts.get(path));
        let others = (routes.mount_count >= MOUNTS_MAX).then_some(&routes.others);
        if let Some(timers) = known.map(|timers| &**timers).or(others) {
            return timers[index].record(took);
        }
        drop(routes);
        let routes = &mut *self.routes.write().unwrap_or_else(PoisonError::into_inner);
        if routes.mount_count >= MOUNTS_MAX {
            return routes.others[index].record(took);
        }
        let timers = routes.mounts.entry(namespace).or_default().entry(path.to_owned());
        let timers = timers.or_insert_with(|| {
            routes.mount_count += 1;
            Box::default()
        });
        timers[index].record(took);
    }

    /// The namespace and path of each mount that has series.
    pub(crate) fn mounts(&self) -> Vec<(NamespaceId, Vec<String>)> {
        let routes = self.routes.read().unwrap_or_else(PoisonError::into_inner);
        routes.mounts.iter().map(|(id, mounts)| (*id, mounts.keys().cloned().collect())).collect()
    }

    /// Drops a mount's series, which frees its place below [`MOUNTS_MAX`].
    pub(crate) fn forget(&self, namespace: NamespaceId, path: &str) {
        let routes = &mut *self.routes.write().unwrap_or_else(PoisonError::into_inner);
        let Some(mounts) = routes.mounts.get_mut(&namespace) else { return };
        routes.mount_count -= usize::from(mounts.remove(path).is_some());
        if mounts.is_empty() {
            routes.mounts.remove(&namespace);
        }
    }

    /// The series that have counted something. `path_of` returns a namespace's path.
    pub(crate) fn series<'a>(
        &self,
        path_of: impl Fn(NamespaceId) -> Option<&'a str>,
    ) -> Vec<Series> {
        let mut all = Vec::from_iter(Event::ALL.iter().map(|&(event, name)| Series {
            name: name.to_owned(),
            count: self.events[event as usize].load(Relaxed),
            sum_ms: None,
            buckets: Vec::new(),
        }));
        all.retain(|series| series.count > 0);
        let mut add = |mount: &str, timers: &Timers| {
            let timers = OPERATIONS.iter().zip(timers);
            all.extend(timers.filter_map(|(operation, timer)| timer.read(operation, mount)));
        };
        let routes = self.routes.read().unwrap_or_else(PoisonError::into_inner);
        for (id, mounts) in &routes.mounts {
            let Some(namespace) = path_of(*id) else { continue };
            for (path, timers) in mounts {
                add(&format!("{namespace}{path}").replace('/', "-"), timers);
            }
        }
        // The name of a real mount ends with a hyphen.
        add("other", &routes.others);
        all
    }
}

impl Timer {
    fn record(&self, took: Duration) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let bits = (u64::BITS - us.leading_zeros()) as usize;
        self.buckets[bits.min(BUCKETS - 1)].fetch_add(1, Relaxed);
        self.sum_us.fetch_add(us, Relaxed);
    }

    fn read(&self, operation: &str, mount: &str) -> Option<Series> {
        let (counts, mut count) = (self.buckets.each_ref().map(|it| it.load(Relaxed)), 0);
        if counts == [0; BUCKETS] {
            return None;
        }
        let buckets = Vec::from_iter(counts.into_iter().enumerate().map(|(bits, in_bucket)| {
            count += in_bucket;
            let bound_us =
                if bits + 1 < BUCKETS { f64::from(1_u32 << bits) } else { f64::INFINITY };
            (bound_us / 1000.0, count as f64)
        }));
        let sum_ms = Some(self.sum_us.load(Relaxed) as f64 / 1000.0);
        Some(Series { name: format!("route.{operation}.{mount}"), count, sum_ms, buckets })
    }
}

const OPERATIONS: [&str; 7] = ["create", "update", "read", "list", "delete", "patch", "scan"];

/// The most mounts with series of their own.
const MOUNTS_MAX: usize = 500;

/// The last finite bound is about 17 seconds.
const BUCKETS: usize = 26;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_beyond_the_limit_share_a_series_until_one_is_forgotten() {
        let (activity, root) = (Activity::new(true), NamespaceId::ROOT);
        let read = |path: &str| {
            activity.time((root, path), (Operation::Read, false), Duration::from_millis(3));
        };
        let find = |name: &str| {
            let series = activity.series(|_| Some("")).into_iter().find(|it| it.name == name);
            series.map(|series| (series.count, series.sum_ms))
        };
        (0..MOUNTS_MAX + 2).for_each(|number| read(&format!("{number}/")));
        read("0/");
        assert_eq!(activity.series(|_| Some("")).len(), MOUNTS_MAX + 1);
        assert_eq!([find("route.read.0-"), find("route.read.other")], [Some((2, Some(6.0))); 2]);

        activity.forget(root, "0/");
        read("a/b/");
        assert_eq!([find("route.read.0-"), find("route.read.a-b-")], [None, Some((1, Some(3.0)))]);
    }
}
