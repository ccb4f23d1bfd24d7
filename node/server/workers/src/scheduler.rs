//! Keeps one namespace's requests from delaying another's.
//!
//! A request normally runs on the async runtime's threads. While the [`Meter`] finds that its owner
//! uses too much CPU time, each *step* (one poll of the request's future) runs on a worker thread
//! instead. The *owner* is the request's namespace. In the root namespace, it is the first segment
//! of the path, which is usually a mount. A handler that knows it will be slow moves its own
//! request with `Context::offload`.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use conclave_core::{ClientRequest, Core, Error, ErrorCode, LocalRead, Served, check_namespace};
use conclave_gateway::Hangup;
use conclave_ports::Clock;
use futures::future::BoxFuture;
use tokio::sync::{Notify, oneshot};

use crate::meter::{Meter, Verdict};
use crate::pool::{Pool, Priority};
use crate::queue::group_of;
use crate::{REQUESTER, Requester, cores, tenant_share};

type Work = BoxFuture<'static, Served>;

/// Runs every request that this node executes.
pub struct Scheduler {
    root: Lane,
    tenants: Lane,
    /// The requests in progress in each tenant: a top-level namespace with its descendants.
    in_flight: Mutex<BTreeMap<String, InFlight>>,
}

struct Lane {
    meter: Arc<Meter>,
    pool: Pool,
}

#[derive(Default)]
struct InFlight {
    requests: usize,
    body_bytes: usize,
}

/// Counts one request and its body against its tenant's limits, until it is dropped.
struct Slot<'a> {
    scheduler: &'a Scheduler,
    tenant: &'a str,
    body_bytes: usize,
}

impl Scheduler {
    /// Starts the threads that run slow requests.
    ///
    /// # Errors
    /// The operating system refuses a thread.
    pub fn start(clock: &Arc<dyn Clock>) -> io::Result<Self> {
        let lane = |step_max, share, priority| {
            let meter = Arc::new(Meter::new(clock.clone(), step_max * BUILD_SLOWNESS));
            Pool::start(share, priority).map(|pool| Lane { meter, pool })
        };
        Ok(Self {
            root: lane(ROOT_STEP_MAX, cores(), Priority::Same)?,
            tenants: lane(TENANT_STEP_MAX, tenant_share(), Priority::Lower)?,
            in_flight: Mutex::default(),
        })
    }

    /// Runs [`Core::serve`] within the limits of the request's namespace on CPU time, concurrent
    /// requests and body bytes.
    pub async fn handle(
        &self,
        core: &Arc<Core>,
        request: &Arc<ClientRequest>,
        hangup: &Hangup,
        local: Option<LocalRead>,
    ) -> Served {
        let mut namespace = check_namespace(&request.namespace).unwrap_or_default();
        namespace += &request.path[..core.namespace_bytes(&request.namespace, &request.path)];
        let is_offloaded = (request.body.len() > INLINE_BODY_BYTES_MAX).into();
        let requester = Arc::new(Requester { namespace, hangup: hangup.clone(), is_offloaded });
        let (core, owned, namespace) = (core.clone(), request.clone(), &requester.namespace);
        let work = async move { core.serve(&owned, local).await };
        let work = Box::pin(REQUESTER.scope(requester.clone(), work));
        if namespace.is_empty() {
            return self.root.run(group_of(&request.path), &requester, work).await;
        }
        let _slot = self.admit(group_of(namespace), request.body.len())?;
        self.tenants.run(namespace, &requester, work).await
    }

    /// Limits a tenant's concurrent requests and body bytes, so that half of the gateway's capacity
    /// remains for other tenants.
    fn admit<'a>(&'a self, tenant: &'a str, body_bytes: usize) -> Result<Slot<'a>, Error> {
        let body_bytes = body_bytes.saturating_sub(UNCOUNTED_BYTES);
        let mut all = self.in_flight();
        let held = all.entry(tenant.to_owned()).or_default();
        let is_too_large =
            body_bytes > 0 && held.body_bytes > 0 && held.body_bytes + body_bytes > BODY_BYTES_MAX;
        if held.requests >= REQUESTS_MAX || is_too_large {
            metrics::counter!("conclave_namespace_refusals_total").increment(1);
            let what = if is_too_large { "large request bodies" } else { "requests" };
            let message = format!("this namespace has too many {what} in progress; try again");
            return Err(Error::new(ErrorCode::Busy, message));
        }
        held.requests += 1;
        held.body_bytes += body_bytes;
        Ok(Slot { scheduler: self, tenant, body_bytes })
    }

    fn in_flight(&self) -> MutexGuard<'_, BTreeMap<String, InFlight>> {
        self.in_flight.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut all = self.scheduler.in_flight();
        let Some(held) = all.get_mut(self.tenant) else { return };
        held.requests -= 1;
        held.body_bytes -= self.body_bytes;
        if held.requests == 0 {
            all.remove(self.tenant);
        }
    }
}

impl Lane {
    async fn run(&self, owner: &str, requester: &Requester, mut work: Work) -> Served {
        loop {
            let while_fast = poll_fn(|context| match self.meter.verdict(owner) {
                _ if requester.is_offloaded.load(Relaxed) => Poll::Ready(None),
                Verdict::Slow => Poll::Ready(None),
                verdict => self.meter.run(owner, verdict, || work.as_mut().poll(context)).map(Some),
            });
            if let Some(result) = while_fast.await {
                return result;
            }
            let woken = Arc::new(Woken::default());
            let stepped = self.step_on_worker(owner, work, woken.clone().into()).await;
            match stepped.map_err(|_| Error::internal("the request panicked"))? {
                (Poll::Ready(result), _) => return result,
                (Poll::Pending, rest) => work = rest,
            }
            woken.0.notified().await;
        }
    }

    /// Polls `work` once on a worker thread. Each request queues at most one poll, so the limit on
    /// concurrent requests bounds the queue.
    fn step_on_worker(
        &self,
        owner: &str,
        mut work: Work,
        waker: Waker,
    ) -> oneshot::Receiver<(Poll<Served>, Work)> {
        metrics::counter!("conclave_offloaded_steps_total").increment(1);
        let (sender, stepped) = oneshot::channel();
        let (meter, name) = (self.meter.clone(), owner.to_owned());
        let runtime = tokio::runtime::Handle::current();
        let step = move || {
            let _entered = runtime.enter();
            if sender.is_closed() {
                return drop(work);
            }
            let poll = || work.as_mut().poll(&mut Context::from_waker(&waker));
            let polled = meter.run(&name, Verdict::Slow, poll);
            drop(sender.send((polled, work)));
        };
        self.pool.push(owner, Box::new(step));
        stepped
    }
}

#[derive(Default)]
struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// A request with a larger body, such as a transit batch, runs on a worker thread from the start.
const INLINE_BODY_BYTES_MAX: usize = 32 << 10;

const TENANT_STEP_MAX: Duration = Duration::from_micros(300);

/// In the root namespace, a longer poll counts as slow. An RSA-2048 signature stays below this
/// limit, because moving it to a worker thread would only slow it down.
const ROOT_STEP_MAX: Duration = Duration::from_millis(2);

/// Scales the time limits of a poll in debug builds, which are slower.
const BUILD_SLOWNESS: u32 = if cfg!(debug_assertions) { 10 } else { 1 };

/// The most concurrent requests in a top-level namespace and its descendants.
const REQUESTS_MAX: usize = 2048;
const BODY_BYTES_MAX: usize = 6 << 20;

/// This much of each body is exempt from [`BODY_BYTES_MAX`], as it is from the gateway's limit.
const UNCOUNTED_BYTES: usize = 16 << 10;

#[cfg(test)]
mod tests {
    use conclave_mount::Workers;

    use crate::WorkerThreads;
    use crate::meter::cpu_time;
    use conclave_core::Response;

    use super::*;

    fn scheduler() -> Scheduler {
        Scheduler::start(&conclave_system::ports().clock).unwrap()
    }

    /// Computes in three steps, with a timer between them, and returns which ran on a worker.
    async fn steps_on_workers(lane: &Lane, owner: &str, each: Duration) -> Vec<String> {
        let work = async move {
            let mut warnings = Vec::new();
            for step in 1..=3 {
                let began = cpu_time();
                while cpu_time() - began < each {}
                let is_on_worker = std::thread::current().name() == Some("worker");
                warnings.extend(is_on_worker.then(|| step.to_string()));
                conclave_system::ports().clock.sleep(Duration::from_millis(5)).await;
            }
            Ok(Response { warnings, ..Response::default() }.into())
        };
        lane.run(owner, &Requester::default(), Box::pin(work)).await.unwrap().response.warnings
    }

    #[tokio::test]
    async fn only_a_slow_namespace_leaves_the_serving_threads() {
        let (lane, long) = (scheduler().tenants, Duration::from_millis(150));
        assert_eq!(steps_on_workers(&lane, "a/", long).await, ["3"]);
        assert_eq!(steps_on_workers(&lane, "a/", Duration::ZERO).await, ["1", "2", "3"]);
        assert_eq!(steps_on_workers(&lane, "b/", Duration::ZERO).await, [""; 0]);
        let panicked = Box::pin(async { panic!("on purpose") });
        let panicked = lane.run("a/", &Requester::default(), panicked).await;
        assert_eq!(panicked.unwrap_err().error.code, ErrorCode::Internal);
    }

    #[tokio::test]
    async fn a_handler_can_move_its_request_to_a_worker() {
        let (workers, requester) = (WorkerThreads::start().unwrap(), Arc::<Requester>::default());
        let work = REQUESTER.scope(requester.clone(), async move {
            assert!(workers.offload() && !workers.offload());
            conclave_ports::yield_once().await;
            assert_eq!(std::thread::current().name(), Some("worker"));
            Ok(Response::empty().into())
        });
        scheduler().root.run("pki", &requester, Box::pin(work)).await.unwrap();
    }

    #[test]
    fn a_tenant_cannot_hold_all_request_slots_or_body_memory() {
        let scheduler = scheduler();
        for (body_bytes, fit) in [(0, REQUESTS_MAX), (1 << 20, 6), (8 << 20, 1)] {
            let held = Vec::from_iter(std::iter::from_fn(|| scheduler.admit("a", body_bytes).ok()));
            assert_eq!(held.len(), fit);
            assert_eq!(scheduler.admit("a", 100).is_ok(), body_bytes > 0);
            assert!(scheduler.admit("b", body_bytes).is_ok());
        }
        assert!(scheduler.in_flight().is_empty());
    }
}
