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
pub use scheduler::Scheduler;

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
        Self::start_with(tenant_share(), Priority::Same)
    }

    /// Like [`Self::start`], but a namespace may occupy every core. Even the root namespace's
    /// threads therefore yield to those that serve requests.
    ///
    /// # Errors
    /// The operating system refuses a thread.
    pub fn start_on_all_cores() -> io::Result<Self> {
        Self::start_with(cores(), Priority::Reduced)
    }

    fn start_with(share: usize, root: Priority) -> io::Result<Self> {
        let pool = |priority| Pool::start(share, priority).map(Arc::new);
        Ok(Self { root: pool(root)?, tenants: pool(Priority::Lower)? })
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
    use std::sync::mpsc::{Receiver, channel};
    use std::sync::{Barrier, RwLock};

    use rustix::process::getpriority_process;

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
        let waiting = WAITING_MAX * tenant_share();
        assert!((waiting..=waiting + tenant_share()).contains(&backlog.len()));
        for other in ["", "a/child/", "b/"] {
            assert_eq!(offer(&workers, (other, Hangup::default()), || 7).unwrap().recv(), Ok(7));
        }
        drop((connection, closed));
        let started = backlog.iter().filter(|result| result.recv().is_ok()).count();
        assert!(started <= tenant_share(), "{started}");
    }

    #[test]
    fn one_namespace_can_use_all_cores_below_the_priority_of_requests() {
        let workers = WorkerThreads::start_on_all_cores().unwrap();
        for (namespace, lowered) in [("", 5), ("a/", 10)] {
            let all_running = Arc::new(Barrier::new(cores()));
            let results = vec![all_running; cores()].into_iter().map(|all_running| {
                offer(&workers, (namespace, Hangup::default()), move || {
                    all_running.wait();
                    getpriority_process(None).unwrap()
                })
            });
            let expected = (getpriority_process(None).unwrap() + lowered).min(19);
            for result in Vec::from_iter(results) {
                assert_eq!(result.unwrap().recv(), Ok(expected));
            }
        }
    }

    #[test]
    fn only_tenants_work_at_a_lower_priority() {
        let (workers, niceness) = (WorkerThreads::start().unwrap(), || getpriority_process(None));
        let of = |namespace| offer(&workers, (namespace, Hangup::default()), niceness).unwrap();
        assert_eq!(of("a/").recv().unwrap(), niceness().map(|own| (own + 10).min(19)));
        assert_eq!(of("").recv().unwrap(), niceness());
    }
}
