//! The queue of all reports.
//!
//! A report takes its namespace's lock, then its tenant's, then a slot. Each is granted in order of
//! arrival and admits one request to the next queue, so namespaces and tenants are served
//! round-robin. A tenant is a top-level namespace with its descendants.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use tokio::sync::{Mutex, MutexGuard, OwnedMutexGuard, Semaphore};

use crate::lock;

/// Bounds the reports that read a whole namespace at the same time.
pub struct ReportSlots {
    reports: Locks,
    revocations: Locks,
    root: Mutex<()>,
    tenants: Semaphore,
}

/// The locks that are held or awaited.
#[derive(Default)]
struct Locks(std::sync::Mutex<BTreeMap<String, Weak<Mutex<()>>>>);

impl Default for ReportSlots {
    fn default() -> Self {
        let (reports, revocations, root) = Default::default();
        Self { reports, revocations, root, tenants: Semaphore::new(TENANT_SLOTS) }
    }
}

impl ReportSlots {
    /// Waits until the namespace with this path may run a report. Dropping the result ends it.
    pub async fn for_report(&self, namespace: &str) -> Box<dyn Send + Sync + '_> {
        if namespace.is_empty() {
            return Box::new(self.root.lock().await);
        }
        let locks = self.reports.acquire(namespace).await;
        Box::new((self.tenants.acquire().await.expect("the semaphore is never closed"), locks))
    }

    /// Like [`Self::for_report`], but waits only for the same tenant's other revocations.
    pub async fn for_revocation(&self, namespace: &str) -> Box<dyn Send + Sync + '_> {
        Box::new(self.revocations.acquire(namespace).await)
    }

    /// Waits for the root namespace's slot, which all callers of this function share.
    #[deprecated(note = "use `for_report`, which is fair between namespaces")]
    pub async fn acquire(&self, _namespace: &str) -> MutexGuard<'_, ()> {
        self.root.lock().await
    }
}

impl Locks {
    async fn acquire(&self, namespace: &str) -> [OwnedMutexGuard<()>; 2] {
        let own = self.get(format!("/{namespace}")).lock_owned().await;
        let tenant = namespace.split('/').next().unwrap_or_default();
        [self.get(tenant.to_owned()).lock_owned().await, own]
    }

    fn get(&self, key: String) -> Arc<Mutex<()>> {
        let mut locks = lock(&self.0);
        locks.retain(|_, mutex| mutex.strong_count() > 0);
        let entry = locks.entry(key).or_default();
        let mutex = entry.upgrade().unwrap_or_default();
        *entry = Arc::downgrade(&mutex);
        mutex
    }
}

const TENANT_SLOTS: usize = 3;

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use futures::FutureExt as _;

    use super::*;

    /// The order in which requests start, if all are waiting and they take equally long.
    fn order(requests: &[&'static str]) -> Vec<&'static str> {
        let slots = ReportSlots::default();
        let mut waiting =
            Vec::from_iter(requests.iter().map(|it| (*it, slots.for_report(it).boxed())));
        let (mut running, mut order) = (VecDeque::new(), Vec::new());
        while !waiting.is_empty() {
            waiting.retain_mut(|(path, request)| {
                let Some(slot) = request.now_or_never() else { return true };
                running.push_back(slot);
                order.push(*path);
                false
            });
            assert!(running.len() <= TENANT_SLOTS);
            running.pop_front().unwrap();
        }
        order
    }

    #[test]
    fn a_backlog_delays_another_namespace_by_one_report() {
        let backlog = ["a/", "a/1/", "a/2/", "b/", "c/"].repeat(16);
        assert_eq!(order(&[backlog, vec!["d/"]].concat())[..4], ["a/", "b/", "c/", "d/"]);
        assert_eq!(order(&[vec!["a/1/"; 16], vec!["a/2/"]].concat())[1], "a/2/");
    }

    #[test]
    fn a_revocation_and_the_root_namespace_wait_for_no_tenant() {
        let slots = ReportSlots::default();
        let _reports =
            ["a/", "b/", "c/", ""].map(|it| slots.for_report(it).now_or_never().unwrap());
        let _revocations =
            ["a/", "b/", "c/", "d/", ""].map(|it| slots.for_revocation(it).now_or_never().unwrap());
        assert!(slots.for_revocation("a/1/").now_or_never().is_none());
    }
}
