//! The table of children: how many there are, and who gets one when the table is full.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use conclave_ports::Ports;
use futures::FutureExt;

use crate::child::{Call, Child};
use crate::placement::{Lane, Placement};
use crate::{CallError, Client, Exit, lock, process};

/// The children of one kind. [`serve_if_child`](crate::serve_if_child) enables it.
pub struct Supervisor {
    pub(crate) kind: &'static str,
    pub(crate) runs_libraries: bool,
    clients: AtomicU64,
    /// Calls begin and children end under this lock, so no call goes to a child that has ended.
    table: Mutex<Table>,
    pub(crate) enabled: AtomicBool,
}

/// Clients of different namespaces never share a child.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Namespace {
    id: [u8; 16],
    path: String,
}

struct Table {
    children: BTreeMap<Slot, Arc<Child>>,
    placements: BTreeMap<Namespace, Placement>,
    /// When each tenant may start its next child.
    next_starts: BTreeMap<String, Duration>,
}

type Slot = (Namespace, Lane);

impl Supervisor {
    /// A supervisor for a `static`. `kind` appears on the children's command line and in metrics.
    pub const fn new(kind: &'static str) -> Self {
        Self::create(kind, false)
    }

    /// Like [`Self::new`], for children that load a library of the operator's choice. The library's
    /// standard streams are `/dev/null`, and only the node's budget limits its memory.
    #[doc(hidden)]
    pub const fn for_libraries(kind: &'static str) -> Self {
        Self::create(kind, true)
    }

    const fn create(kind: &'static str, runs_libraries: bool) -> Self {
        let table = Mutex::new(Table::new());
        let enabled = AtomicBool::new(false);
        Self { kind, runs_libraries, clients: AtomicU64::new(0), table, enabled }
    }

    /// Whether this program can be started as a child of this kind. If not, create no clients.
    pub fn is_enabled(&self) -> bool {
        self.enabled.load(Ordering::Relaxed)
    }

    pub(crate) fn next_client_id(&self) -> u64 {
        self.clients.fetch_add(1, Ordering::Relaxed)
    }

    /// Sends a request to the client's child, or returns `None` if that cannot start yet.
    pub(crate) fn dispatch(
        &'static self,
        client: &Client,
        request: &[u8],
    ) -> Result<Option<Call>, CallError> {
        let (mut table, now) = (lock(&self.table), client.ports.clock.monotonic());
        let lane = match (&client.dedicated, table.placements.get(&client.namespace)) {
            (Some(child), _) => Lane::Dedicated(child.id),
            _ if client.is_trial => Lane::Trial,
            (_, Some(placement)) => placement.lane(&client.name, client.id, now)?,
            (_, None) => Lane::Shared,
        };
        let slot = (client.namespace.clone(), lane);
        match table.children.get(&slot) {
            Some(child) if child.has_ended() => return Ok(None),
            Some(child) => return client.send(child, request).map(Some),
            None => {}
        }
        if !table.admit(client.namespace.tenant(), now) {
            return Ok(None);
        }
        let (child, frames) = Child::new(now);
        table.children.insert(slot.clone(), child.clone());
        let call = client.send(&child, request);
        drop(table);
        let (ports, mut command) = (client.ports.clone(), process::command(self.kind));
        command.envs(client.dedicated.iter().flat_map(|child| child.environment.iter().cloned()));
        let task = async move {
            let is_suspect = slot.1 == Lane::Quarantine;
            let watch = self.watch(&slot, &child, &ports);
            let running = process::run(self.kind, command, is_suspect, &child, frames, watch);
            let exit = Box::pin(running).await;
            self.retire(&slot, &child, &exit, &ports).await;
        };
        client.ports.spawn.spawn_contained("child process", task.boxed());
        call.map(Some)
    }

    /// Completes when the child must be killed.
    async fn watch(&self, slot: &Slot, child: &Arc<Child>, ports: &Ports) -> Exit {
        while ports.within(HEARTBEAT_INTERVAL, child.stopping.notified()).await.is_err() {
            if let Err(exit) = child.heartbeat() {
                return exit;
            }
            let mut table = lock(&self.table);
            // No time passes for a dedicated child, so it ends only with its last client.
            let is_dedicated = matches!(slot.1, Lane::Dedicated(_));
            if child.is_unused(if is_dedicated { Duration::ZERO } else { ports.clock.monotonic() })
            {
                table.remove(slot, child);
                break;
            }
        }
        Exit::Stopped
    }

    /// A crashed child keeps its slot for a moment, which limits the rate of restarts.
    async fn retire(&self, slot: &Slot, child: &Arc<Child>, exit: &Exit, ports: &Ports) {
        let (namespace, lane) = slot;
        let suspects = {
            let (mut table, now) = (lock(&self.table), ports.clock.monotonic());
            let suspects = child.end(exit);
            table.placements.retain(|_, placement| placement.expire(now));
            let is_placed = !matches!(lane, Lane::Trial | Lane::Dedicated(_));
            if is_placed && !matches!(exit, Exit::Stopped | Exit::NotStarted(_)) {
                let placement = table.placements.entry(namespace.clone()).or_default();
                placement.record_crash(&suspects, exit, now);
            }
            suspects
        };
        if *exit == Exit::Stopped && suspects.iter().all(|suspect| !suspect.is_busy) {
            return;
        }
        let kind = self.kind;
        exit.count(kind);
        let named = suspects.iter().filter(|suspect| suspect.is_busy || suspects.len() == 1);
        let in_use: Vec<_> = named.take(8).map(|suspect| suspect.name.as_str()).collect();
        tracing::warn!(kind, namespace = namespace.path, ?in_use, "a child process {exit}");
        ports.clock.sleep(RESTART_DELAY).await;
        lock(&self.table).remove(slot, child);
    }
}

impl Namespace {
    /// `path` is empty for the root namespace, and like `a/b/` for others.
    pub fn new(id: [u8; 16], path: impl Into<String>) -> Self {
        Self { id, path: path.into() }
    }

    /// Its path.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Its top-level namespace. Limits apply to that, because a tenant can create more below it.
    pub fn tenant(&self) -> &str {
        self.path.split('/').next().unwrap_or_default()
    }
}

impl Table {
    const fn new() -> Self {
        Self {
            children: BTreeMap::new(),
            placements: BTreeMap::new(),
            next_starts: BTreeMap::new(),
        }
    }

    /// Whether `tenant` may start a child now. If so, there is a free slot.
    fn admit(&mut self, tenant: &str, now: Duration) -> bool {
        self.next_starts.retain(|_, time| *time > now);
        if self.next_starts.contains_key(tenant) {
            return false;
        }
        if self.children.len() >= CHILDREN_MAX {
            let Some(slot) = self.victim(tenant) else { return false };
            if let Some(child) = self.children.remove(&slot) {
                child.stopping.notify_one();
            }
        }
        self.next_starts.insert(tenant.to_owned(), now + START_INTERVAL);
        true
    }

    /// An idle child, or else a busy one of a tenant that has two more than `tenant`. The tenant with
    /// the most children loses one first.
    fn victim(&self, tenant: &str) -> Option<Slot> {
        let share = |tenant: &str| {
            self.children.keys().filter(|(namespace, _)| namespace.tenant() == tenant).count()
        };
        let own = share(tenant);
        let candidates = self.children.iter().filter_map(|(slot, child)| {
            let (theirs, (calls, used)) = (share(slot.0.tenant()), child.load());
            let is_fair = calls == 0 || theirs > own + 1;
            is_fair.then_some(((calls > 0, std::cmp::Reverse(theirs), calls, used), slot))
        });
        candidates.min().map(|(_, slot)| slot.clone())
    }

    fn remove(&mut self, slot: &Slot, child: &Arc<Child>) {
        if self.children.get(slot).is_some_and(|current| Arc::ptr_eq(current, child)) {
            self.children.remove(slot);
        }
    }
}

const CHILDREN_MAX: usize = 32;
/// The shortest time between two starts for one tenant.
const START_INTERVAL: Duration = Duration::from_millis(50);
const RESTART_DELAY: Duration = Duration::from_secs(1);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    /// A table whose children all have a call in flight.
    fn full(path: impl Fn(usize) -> String) -> (Table, Vec<Call>) {
        let (mut table, mut calls) = (Table::new(), Vec::new());
        for index in 0..CHILDREN_MAX {
            let (child, _) = Child::new(Duration::ZERO);
            calls.push(Arc::new(child.attach(0, "a", b"")).call(b"", Duration::ZERO).unwrap());
            table.children.insert((Namespace::new([0; 16], path(index)), Lane::Shared), child);
        }
        (table, calls)
    }

    #[test]
    fn a_tenant_with_many_namespaces_gives_up_a_slot() {
        let (mut table, _calls) = full(|index| format!("greedy/{index}/"));
        assert!(!table.admit("greedy", Duration::ZERO));
        assert!(table.admit("other", Duration::ZERO));
        assert_eq!(table.children.len(), CHILDREN_MAX - 1);
    }

    #[test]
    fn among_equals_only_an_idle_child_is_replaced() {
        let (mut table, _calls) = full(|index| format!("{index}/"));
        assert!(!table.admit("other", Duration::ZERO));
        let slot = (Namespace::new([0; 16], "7/"), Lane::Shared);
        table.children.insert(slot.clone(), Child::new(Duration::ZERO).0);
        assert!(table.admit("other", Duration::ZERO));
        assert!(!table.children.contains_key(&slot));
    }

    #[test]
    fn each_tenant_starts_children_at_a_limited_rate() {
        let mut table = Table::new();
        assert!(table.admit("a", Duration::ZERO) && table.admit("b", Duration::ZERO));
        assert!(!table.admit("a", START_INTERVAL / 2));
        assert!(table.admit("a", START_INTERVAL));
    }
}
