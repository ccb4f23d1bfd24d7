//! A fair queue that shares worker threads among namespaces.
//!
//! Each work item has an *owner*, which is a namespace's path. Owners with the same first segment
//! form a *group*, so that a tenant gains little by creating child namespaces. Groups are served
//! round-robin, and so are the owners in a group. An owner may occupy `share` threads, and a group
//! twice as many.

use std::collections::{BTreeMap, VecDeque};

pub(crate) struct FairQueue<T> {
    groups: BTreeMap<String, Group<T>>,
    share: usize,
    /// A logical clock, which advances whenever work is queued or started.
    ticks: u64,
}

struct Group<T> {
    owners: BTreeMap<String, Owner<T>>,
    load: Load,
}

struct Owner<T> {
    waiting: VecDeque<T>,
    load: Load,
}

struct Load {
    running: usize,
    waiting: usize,
    /// The value of `ticks` when work last started, or else when it was first queued.
    served_at: u64,
}

impl<T> FairQueue<T> {
    pub(crate) fn new(share: usize) -> Self {
        Self { groups: BTreeMap::new(), share, ticks: 0 }
    }

    /// Whether `owner` and its group are below their limits of waiting work.
    pub(crate) fn has_room(&self, owner: &str) -> bool {
        let waiting_max = WAITING_MAX * self.share;
        self.groups.get(group_of(owner)).is_none_or(|group| {
            group.load.waiting < GROUP_SHARES * waiting_max
                && group.owners.get(owner).is_none_or(|owner| owner.load.waiting < waiting_max)
        })
    }

    pub(crate) fn push(&mut self, owner: &str, work: T) {
        self.ticks += 1;
        let load = || Load { running: 0, waiting: 0, served_at: self.ticks };
        let group = self.groups.entry(group_of(owner).to_owned());
        let group = group.or_insert_with(|| Group { owners: BTreeMap::new(), load: load() });
        let owner = group.owners.entry(owner.to_owned());
        let owner = owner.or_insert_with(|| Owner { waiting: VecDeque::new(), load: load() });
        owner.waiting.push_back(work);
        owner.load.waiting += 1;
        group.load.waiting += 1;
    }

    /// The next work that may start, and its owner. Call [`finish`](Self::finish) after it.
    pub(crate) fn pop(&mut self) -> Option<(String, T)> {
        let share = self.share;
        let groups = self.groups.values_mut().filter(|group| {
            group.load.may_start(GROUP_SHARES * share)
                && group.owners.values().any(|owner| owner.load.may_start(share))
        });
        let group = groups.min_by_key(|group| group.load.rank())?;
        let owners = group.owners.iter_mut().filter(|(_, owner)| owner.load.may_start(share));
        let (name, owner) = owners.min_by_key(|(_, owner)| owner.load.rank())?;
        let work = owner.waiting.pop_front()?;
        self.ticks += 1;
        for load in [&mut group.load, &mut owner.load] {
            *load = Load {
                running: load.running + 1,
                waiting: load.waiting - 1,
                served_at: self.ticks,
            };
        }
        Some((name.clone(), work))
    }

    pub(crate) fn finish(&mut self, name: &str) {
        let Some(group) = self.groups.get_mut(group_of(name)) else { return };
        let Some(owner) = group.owners.get_mut(name) else { return };
        owner.load.running -= 1;
        group.load.running -= 1;
        if owner.load.total() == 0 {
            group.owners.remove(name);
        }
        if group.load.total() == 0 {
            self.groups.remove(group_of(name));
        }
    }

    /// How many threads the running and the waiting work could use at once.
    pub(crate) fn demand(&self) -> usize {
        let of_group = |group: &Group<T>| {
            let owners = group.owners.values().map(|owner| owner.load.total().min(self.share));
            owners.sum::<usize>().min(GROUP_SHARES * self.share)
        };
        self.groups.values().map(of_group).sum()
    }

    /// The size limit of the thread pool. It exceeds one group's limit, so that another tenant
    /// always finds a free thread.
    pub(crate) fn threads_max(&self) -> usize {
        (GROUP_SHARES + 1) * self.share
    }
}

impl Load {
    fn may_start(&self, running_max: usize) -> bool {
        self.waiting > 0 && self.running < running_max
    }

    /// The scheduling order, lowest first: fewest running items, then least recently served.
    fn rank(&self) -> (usize, u64) {
        (self.running, self.served_at)
    }

    fn total(&self) -> usize {
        self.running + self.waiting
    }
}

/// The top-level namespace of a namespace's path.
pub(crate) fn group_of(owner: &str) -> &str {
    owner.split_once('/').map_or(owner, |(first, _)| first)
}

/// The most queued items per thread of an owner. At 50 ms per password hash, the last one
/// waits a few seconds.
pub(crate) const WAITING_MAX: usize = 128;

const GROUP_SHARES: usize = 2;

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(share: usize, owners: &[&str]) -> FairQueue<()> {
        let mut queue = FairQueue::new(share);
        for owner in owners {
            while queue.has_room(owner) {
                queue.push(owner, ());
            }
        }
        queue
    }

    fn start_all(queue: &mut FairQueue<()>) -> Vec<String> {
        std::iter::from_fn(|| queue.pop()).map(|(owner, ())| owner).collect()
    }

    #[test]
    fn a_tenant_with_child_namespaces_leaves_room_and_a_thread_to_others() {
        let mut queue = filled(1, &["a/", "a/x/", "a/y/"]);
        assert!(!queue.has_room("a/z/") && queue.has_room("b/"));
        assert_eq!(start_all(&mut queue), ["a/", "a/x/"]);
        assert!(queue.demand() < queue.threads_max());
        queue.push("b/", ());
        assert_eq!(start_all(&mut queue), ["b/"]);
    }

    #[test]
    fn a_namespace_leaves_room_and_a_thread_to_its_siblings() {
        let mut queue = filled(2, &["org/a/"]);
        assert_eq!(start_all(&mut queue), ["org/a/", "org/a/"]);
        assert!(queue.has_room("org/b/"));
        queue.push("org/b/", ());
        assert_eq!(start_all(&mut queue), ["org/b/"]);
    }

    #[test]
    fn backlogs_are_served_round_robin_and_leave_nothing_behind() {
        let (mut queue, mut order) = (filled(1, &["a/x/", "a/y/", "b/"]), Vec::new());
        while let Some((owner, ())) = queue.pop() {
            queue.finish(&owner);
            order.push(owner);
        }
        assert_eq!(order[..6], ["a/x/", "b/", "a/y/", "b/", "a/x/", "b/"]);
        assert_eq!(order.len(), 3 * WAITING_MAX);
        assert!(queue.groups.is_empty());
    }
}
