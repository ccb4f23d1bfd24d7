//! The way from either door into the service: with a time limit, and so that a caller who hangs up
//! cannot cut a write in half.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use conclave_core::{Operation, Request, Response};
use conclave_ports::{Elapsed, Ports, Spawn};
use conclave_proto::ErrorCode;
use futures::future::BoxFuture;

use crate::admission::Permit;
use crate::backup::{self, Bounds};
use crate::config::{JsonLimits, Limits, TIME_LIMIT_GRACE};
use crate::error::Refusal;
use crate::{GatewayConfig, Hangup, NodeStatus, Restrictions, Service, SnapshotBytes};

/// Calls the service for both doors.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) service: Arc<dyn Service>,
    pub(crate) ports: Ports,
    pub(crate) time_limit: Duration,
    /// Of every body that is JSON.
    pub(crate) json: JsonLimits,
    pub(crate) restrictions: Restrictions,
    /// Of what is streamed in.
    bounds: Bounds,
}

type Outcome<T> = Result<T, conclave_core::Error>;

impl Caller {
    pub(crate) fn new(
        service: Arc<dyn Service>,
        ports: Ports,
        config: &GatewayConfig,
        limits: &Limits,
    ) -> Self {
        let bounds = Bounds { bytes_max: config.backup_bytes_max, idle_time: limits.body_time };
        let json = config.json.bounded();
        let restrictions = config.restrictions;
        Self { service, ports, time_limit: config.time_limit, json, restrictions, bounds }
    }

    /// The node's status, as this listener shows it.
    pub(crate) fn status(&self) -> NodeStatus {
        self.restrictions.redact(self.service.status())
    }

    /// Serves `request`. Reads are dropped with their caller; whatever may write runs to its end, and so
    /// does what is wrapped.
    pub(crate) async fn call(
        &self,
        request: Request,
        permit: Arc<Permit>,
    ) -> Result<Response, Refusal> {
        self.call_until(request, permit, None).await
    }

    /// [`call`](Self::call) for a connection that signals its hangup instead of dropping the call.
    pub(crate) async fn call_until(
        &self,
        request: Request,
        permit: Arc<Permit>,
        of_connection: Option<Hangup>,
    ) -> Result<Response, Refusal> {
        self.restrictions.check_path(&request.path)?;
        match request.operation {
            Operation::Read | Operation::List | Operation::Scan if request.wrap.is_none() => {
                let call = self.service.call(request);
                let outcome = self.ports.within(self.time_limit + TIME_LIMIT_GRACE, call).await;
                drop(permit);
                match outcome {
                    Ok(outcome) => outcome.map_err(Refusal::from),
                    Err(Elapsed) => Err(Refusal::from_code(ErrorCode::DeadlineExceeded)),
                }
            }
            _ => {
                let (_waiting, own) = Hangup::pair();
                let hangup = of_connection.unwrap_or(own);
                self.detached(permit, |service| {
                    Box::pin(async move { service.call_detached(request, hangup).await })
                })
                .await
            }
        }
    }

    /// A backup, for as long as its caller reads it. Who hangs up ends it.
    pub(crate) async fn save(
        &self,
        request: Request,
        permit: Arc<Permit>,
    ) -> Result<SnapshotBytes, Refusal> {
        let bytes = self.service.save_snapshot(request).await?;
        Ok(backup::holding(bytes, permit))
    }

    /// Restores what `parts` bring. They may take any time as long as they keep coming, and once all
    /// of them are there the work runs to its end even if nobody waits for it.
    pub(crate) async fn restore(
        &self,
        request: Request,
        force: bool,
        parts: SnapshotBytes,
        permit: Arc<Permit>,
    ) -> Result<Response, Refusal> {
        let parts = backup::bounded(parts, self.bounds, self.ports.clone());
        let restored = self.begin(permit, |service| {
            Box::pin(async move {
                match request.path == backup::PREVIEW {
                    true => service.preview_restore(request, force, parts).await,
                    false => service.restore_snapshot(request, force, parts).await,
                }
            })
        });
        restored.await.map_err(Refusal::from)
    }

    /// The longest backup that is taken.
    pub(crate) fn backup_bytes_max(&self) -> u64 {
        self.bounds.bytes_max
    }

    /// Runs `work`, which comes to its end even if nobody waits for it.
    pub(crate) async fn detached<T: Send + 'static>(
        &self,
        permit: Arc<Permit>,
        work: impl FnOnce(Arc<dyn Service>) -> BoxFuture<'static, Outcome<T>>,
    ) -> Result<T, Refusal> {
        let unbroken = self.begin(permit, work);
        match self.ports.within(self.time_limit + TIME_LIMIT_GRACE, unbroken).await {
            Ok(outcome) => outcome.map_err(Refusal::from),
            Err(Elapsed) => Err(Refusal::from_code(ErrorCode::OutcomeUnknown)),
        }
    }

    fn begin<T: Send + 'static>(
        &self,
        permit: Arc<Permit>,
        work: impl FnOnce(Arc<dyn Service>) -> BoxFuture<'static, Outcome<T>>,
    ) -> Unbroken<T> {
        let work = work(Arc::clone(&self.service));
        let work = async move {
            let outcome = work.await;
            drop(permit);
            outcome
        };
        Unbroken { work: Some(Box::pin(work)), spawn: Arc::clone(&self.ports.spawn) }
    }
}

/// Work that its caller drives for as long as it waits. What is left when it hangs up goes on as a task
/// of its own: only then does it cost one.
struct Unbroken<T: Send + 'static> {
    work: Option<BoxFuture<'static, Outcome<T>>>,
    spawn: Arc<dyn Spawn>,
}

impl<T: Send + 'static> Future for Unbroken<T> {
    type Output = Outcome<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Outcome<T>> {
        // Work that panics is not put back, so nobody goes on with it.
        let mut work = self.work.take().expect("it is not polled after its end");
        let polled = work.as_mut().poll(context);
        if polled.is_pending() {
            self.work = Some(work);
        }
        polled
    }
}

impl<T: Send + 'static> Drop for Unbroken<T> {
    fn drop(&mut self) {
        if let Some(work) = self.work.take() {
            self.spawn
                .spawn_contained("gateway request", Box::pin(async move { drop(work.await) }));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use futures::FutureExt as _;
    use futures::channel::oneshot;

    use super::*;

    #[derive(Default)]
    struct Tasks(Mutex<Vec<BoxFuture<'static, ()>>>);

    impl Spawn for Tasks {
        fn spawn(&self, _: &'static str, task: BoxFuture<'static, ()>) {
            self.0.lock().unwrap().push(task);
        }
    }

    #[tokio::test]
    async fn work_ends_whether_its_caller_waits_or_not() {
        for (is_begun, is_awaited) in [(true, true), (true, false), (false, false)] {
            let tasks = Arc::new(Tasks::default());
            let (answer, asked) = oneshot::channel();
            let (end, ended) = oneshot::channel();
            let work = async move {
                asked.await.unwrap();
                end.send(()).unwrap();
                Ok(())
            };
            let mut unbroken = Unbroken { work: Some(Box::pin(work)), spawn: tasks.clone() };
            if is_begun {
                assert!((&mut unbroken).now_or_never().is_none());
            }
            answer.send(()).unwrap();
            if is_awaited {
                assert!(unbroken.await.is_ok());
            } else {
                drop(unbroken);
            }
            let left = std::mem::take(&mut *tasks.0.lock().unwrap());
            assert_eq!(left.len(), usize::from(!is_awaited));
            futures::future::join_all(left).await;
            ended.await.expect("it came to its end");
        }
    }
}
