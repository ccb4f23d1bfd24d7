//! Worker threads for CPU-heavy work, which must not delay the tasks that serve requests.
//!
//! The root namespace has its own threads. The other namespaces and background jobs share theirs
//! fairly, at a lower OS priority than the async runtime's threads.

mod meter;
mod pool;
mod queue;
mod scheduler;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use conclave_gateway::Hangup;
use conclave_mount::Workers;

use pool::{Pool, Priority, Work};
pub(crate) use scheduler::Scheduler;

/// Thread pools for one kind of work, such as key generation. The threads exit once the last clone
/// is dropped and the queues are empty.
#[derive(Clone)]
pub struct WorkerThreads {
    root: Arc<Pool>,
    tenants: Arc<Pool>,
}

/// The request on whose behalf work is queued.
#[derive(Default)]
struct Requester {
    /// The namespace's path; empty for the root namespace.
    namespace: String,
    hangup: Hangup,
    /// Whether the request runs on a worker thread regardless of its measured CPU use.
    is_offloaded: AtomicBool,
}

tokio::task_local! {
    /// The current request, set by the [`Scheduler`]. It is unset in a background job.
    static REQUESTER: Arc<Requester>;
}

impl WorkerThreads {
    /// Starts the first threads. A namespace may occupy half as many as the machine has cores.
    ///
    /// # Errors
    /// The operating system refuses a thread.
    pub fn start() -> io::Result<Self> {
        let pool = |priority| Pool::start(tenant_share(), priority).map(Arc::new);
        Ok(Self { root: pool(Priority::Same)?, tenants: pool(Priority::Lower)? })
    }
}

impl Workers for WorkerThreads {
    fn start(&self, work: Work) -> bool {
        let is_queued = match REQUESTER.try_get() {
            Ok(requester) => {
                let hangup = requester.hangup.clone();
                let pool = if requester.namespace.is_empty() { &self.root } else { &self.tenants };
                let unless_abandoned = move || {
                    if !hangup.has_happened() {
                        work();
                    }
                };
                pool.offer(&requester.namespace, Box::new(unless_abandoned))
            }
            Err(_) => self.tenants.offer(JOBS, work),
        };
        if !is_queued {
            metrics::counter!("conclave_namespace_refusals_total").increment(1);
        }
        is_queued
    }

    fn offload(&self) -> bool {
        REQUESTER.try_with(|requester| !requester.is_offloaded.swap(true, Relaxed)).unwrap_or(false)
    }
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

fn tenant_share() -> usize {
    cores().div_ceil(2)
}

/// The queue name of all background jobs. It cannot collide with a tenant's namespace path, which
/// is never empty.
const JOBS: &str = "";

#[cfg(test)]
mod tests {
    use std::sync::RwLock;
    use std::sync::mpsc::{Receiver, channel};

    use rustix::process::getpriority_process;

    use super::pool::NICENESS;
    use super::queue::WAITING_MAX;
    use super::*;

    /// The result of `work`, or `None` if it is refused.
    fn offer<T: Send + 'static>(
        workers: &WorkerThreads,
        (namespace, hangup): (&str, Hangup),
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<Receiver<T>> {
        let (sender, result) = channel();
        let start = || workers.start(Box::new(move || drop(sender.send(work()))));
        let requester = Requester { namespace: namespace.into(), hangup, ..Requester::default() };
        REQUESTER.sync_scope(Arc::new(requester), start).then_some(result)
    }

    #[test]
    fn work_is_done_and_a_panic_ends_no_thread() {
        let workers = WorkerThreads::start().unwrap();
        for _ in 0..64 {
            assert!(workers.start(Box::new(|| panic!("on purpose"))));
        }
        let (sender, done) = channel();
        assert!(workers.start(Box::new(move || sender.send(7).unwrap())));
        assert_eq!(done.recv(), Ok(7));
    }

    #[test]
    fn a_backlog_delays_no_other_namespace_and_is_dropped_with_its_callers() {
        let (workers, gate) = (WorkerThreads::start().unwrap(), Arc::new(RwLock::new(())));
        let (closed, (connection, hangup)) = (gate.write().unwrap(), Hangup::pair());
        let blocked = || {
            let gate = gate.clone();
            offer(&workers, ("a/", hangup.clone()), move || drop(gate.read()))
        };
        let backlog = Vec::from_iter(std::iter::from_fn(blocked));
        assert!((WAITING_MAX..=WAITING_MAX + tenant_share()).contains(&backlog.len()));
        for other in ["", "a/child/", "b/"] {
            assert_eq!(offer(&workers, (other, Hangup::default()), || 7).unwrap().recv(), Ok(7));
        }
        drop((connection, closed));
        let started = backlog.iter().filter(|result| result.recv().is_ok()).count();
        assert!(started <= tenant_share(), "{started}");
    }

    #[test]
    fn only_tenants_work_at_a_lower_priority() {
        let (workers, niceness) = (WorkerThreads::start().unwrap(), || getpriority_process(None));
        let of = |namespace| offer(&workers, (namespace, Hangup::default()), niceness).unwrap();
        assert_eq!(of("a/").recv().unwrap(), niceness().map(|own| (own + NICENESS).min(19)));
        assert_eq!(of("").recv().unwrap(), niceness());
    }
}
