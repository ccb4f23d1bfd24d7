//! Shares of the node's outbound connections, resolver threads and response memory.
//!
//! A child namespace draws from three pools at once: its own, that of its top-level namespace's
//! tree, and that of all child namespaces. So creating namespaces gains a tenant little. The root
//! namespace has a separate pool. The node's own work, such as auto-unseal and backups, draws from
//! none, and so never waits for a mount.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use conclave_base::{EngineError, ErrorCode, Reservation};
use conclave_ports::Ports;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The pools of one node.
pub(crate) struct Shares {
    root: Arc<Pool>,
    children: Arc<Pool>,
    /// The pools in use: a namespace's by its path, and a tree's by its name without the slash.
    named: Mutex<BTreeMap<String, Weak<Pool>>>,
}

/// The pools that one namespace draws from, narrowest first. The default is the node's: unlimited.
#[derive(Clone, Default)]
pub(crate) struct Share(Arc<[Arc<Pool>]>);

/// An amount of one resource, which returns to its pools when this is dropped.
pub(crate) struct Held {
    share: Share,
    resource: Resource,
    amount: usize,
}

/// The memory that responses take, with their connection while that is open.
pub(crate) struct Reserved {
    _connection: Option<Held>,
    memory: Held,
}

#[derive(Clone, Copy)]
pub(crate) enum Resource {
    Connections,
    Lookups,
    /// Requests that wait for a connection or a lookup.
    Waiters,
    Bytes,
}

/// Indexed by [`Resource`].
struct Pool([Semaphore; 4]);

impl Shares {
    pub(crate) fn new() -> Self {
        Self { root: ROOT.pool(), children: CHILDREN.pool(), named: Mutex::default() }
    }

    /// The share of the namespace at `path`, which is empty for the root namespace.
    pub(crate) fn of(&self, path: &str) -> Share {
        if path.is_empty() {
            return Share([self.root.clone()].into());
        }
        let tree = self.named(path.split('/').next().unwrap_or_default(), &TREE);
        Share([self.named(path, &NAMESPACE), tree, self.children.clone()].into())
    }

    fn named(&self, name: &str, limits: &Limits) -> Arc<Pool> {
        let mut named = self.named.lock().unwrap_or_else(PoisonError::into_inner);
        named.get(name).and_then(Weak::upgrade).unwrap_or_else(|| {
            if named.len().is_power_of_two() {
                named.retain(|_, pool| pool.strong_count() > 0);
            }
            let pool = limits.pool();
            named.insert(name.to_owned(), Arc::downgrade(&pool));
            pool
        })
    }
}

impl Share {
    pub(crate) fn is_unlimited(&self) -> bool {
        self.0.is_empty()
    }

    /// None of `resource` yet.
    pub(crate) fn hold(&self, resource: Resource) -> Held {
        Held { share: self.clone(), resource, amount: 0 }
    }

    pub(crate) async fn connection(&self, ports: &Ports) -> Result<Reserved, EngineError> {
        let connection = self.take(Resource::Connections, ports).await?;
        Ok(Reserved { _connection: Some(connection), memory: self.hold(Resource::Bytes) })
    }

    pub(crate) fn memory(&self, bytes: usize) -> Result<Reserved, EngineError> {
        let mut memory = self.hold(Resource::Bytes);
        memory.try_add(bytes)?;
        Ok(Reserved { _connection: None, memory })
    }

    /// Takes one unit, waiting in order of arrival if there is none.
    pub(crate) async fn take(
        &self,
        resource: Resource,
        ports: &Ports,
    ) -> Result<Held, EngineError> {
        let mut held = self.hold(resource);
        if held.try_add(1).is_ok() {
            return Ok(held);
        }
        let mut waiter = self.hold(Resource::Waiters);
        waiter.try_add(1)?;
        let acquire = async {
            let mut permits = Vec::new();
            for semaphore in self.semaphores(resource) {
                permits.push(semaphore.acquire().await.expect("a pool is never closed"));
            }
            permits
        };
        let permits = ports.within(WAIT_TIME_MAX, acquire).await.map_err(|_| resource.busy())?;
        permits.into_iter().for_each(SemaphorePermit::forget);
        held.amount = 1;
        Ok(held)
    }

    fn semaphores(&self, resource: Resource) -> impl Iterator<Item = &Semaphore> {
        self.0.iter().map(move |pool| &pool.0[resource as usize])
    }
}

impl Held {
    /// Takes `amount` more from every pool, or from none. It never waits: two requests that each
    /// waited for the other's memory would both time out.
    pub(crate) fn try_add(&mut self, amount: usize) -> Result<(), EngineError> {
        if self.amount.saturating_add(amount) > REQUEST_BYTES_MAX {
            let mib = REQUEST_BYTES_MAX >> 20;
            let message = format!("the server's responses need more than {mib} MiB of memory");
            return Err(EngineError::new(ErrorCode::Internal, message));
        }
        let semaphores = self.share.semaphores(self.resource);
        let permits: Result<Vec<_>, _> =
            semaphores.map(|semaphore| semaphore.try_acquire_many(amount as u32)).collect();
        permits.map_err(|_| self.resource.busy())?.into_iter().for_each(SemaphorePermit::forget);
        self.amount += amount;
        Ok(())
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.share.semaphores(self.resource).for_each(|pool| pool.add_permits(self.amount));
    }
}

impl Reservation for Reserved {
    fn add_bytes(&mut self, bytes: usize) -> Result<(), EngineError> {
        self.memory.try_add(bytes)
    }
}

impl Resource {
    fn busy(self) -> EngineError {
        let what = match self {
            Self::Connections | Self::Waiters => "outbound connections",
            Self::Lookups => "name lookups",
            Self::Bytes => "memory for responses",
        };
        let message = format!("the namespace has used up its share of {what}; try again");
        EngineError::new(ErrorCode::Busy, message)
    }
}

pub(crate) struct Limits {
    pub(crate) connections: usize,
    pub(crate) lookups: usize,
    pub(crate) waiters: usize,
    pub(crate) mib: usize,
}

impl Limits {
    fn pool(&self) -> Arc<Pool> {
        let amounts = [self.connections, self.lookups, self.waiters, self.mib << 20];
        Arc::new(Pool(amounts.map(Semaphore::new)))
    }
}

pub(crate) const NAMESPACE: Limits = Limits { connections: 64, lookups: 8, waiters: 256, mib: 64 };
pub(crate) const TREE: Limits = Limits { connections: 128, lookups: 16, waiters: 512, mib: 96 };
/// With those of [`ROOT`], its lookups take half of the runtime's 512 blocking threads.
const CHILDREN: Limits = Limits { connections: 1024, lookups: 192, waiters: 4096, mib: 512 };
const ROOT: Limits = Limits { connections: 1024, lookups: 64, waiters: 4096, mib: 256 };
/// The memory for all responses to one request or job.
const REQUEST_BYTES_MAX: usize = 64 << 20;
const WAIT_TIME_MAX: Duration = Duration::from_secs(5);
