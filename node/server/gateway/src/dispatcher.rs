//! Calls the [`Service`] with a time limit. A client that disconnects cannot cancel a write.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use conclave_ports::{Elapsed, Ports, Spawn};
use conclave_proto::ErrorCode;
use futures::future::BoxFuture;
use zeroize::Zeroizing;

use crate::admission::Permit;
use crate::backup::{self, UploadLimits};
use crate::config::{JsonLimits, Limits, TIME_LIMIT_GRACE};
use crate::core::{ClientRequest, Operation, Reply, Request, Response, Served};
use crate::error::ApiError;
use crate::{
    Consistency, GatewayConfig, Hangup, InitRequest, InitResponse, JoinRequest, NodeStatus,
    Readiness, Restrictions, Service, SnapshotBytes,
};

/// Dispatches the requests of both protocols.
#[derive(Clone)]
pub(crate) struct Dispatcher {
    pub(crate) service: Arc<dyn Service>,
    pub(crate) ports: Ports,
    pub(crate) time_limit: Duration,
    /// The limits on every JSON body.
    pub(crate) json: JsonLimits,
    pub(crate) restrictions: Restrictions,
    /// Whether the reported version ends in `+ent`.
    pub(crate) reports_enterprise: bool,
    /// The limits on an uploaded backup.
    upload_limits: UploadLimits,
}

/// Proves that a caller has passed [`Dispatcher::check_init_token`].
#[derive(Clone, Copy)]
pub(crate) struct MayInit(());

impl Dispatcher {
    pub(crate) fn new(
        service: Arc<dyn Service>,
        ports: Ports,
        config: &GatewayConfig,
        limits: &Limits,
    ) -> Self {
        let upload_limits =
            UploadLimits { bytes_max: config.backup_bytes_max, idle_time: limits.body_time };
        let json = config.json.bounded();
        Self {
            service,
            ports,
            time_limit: config.time_limit,
            json,
            restrictions: config.restrictions,
            reports_enterprise: config.headers.reports_enterprise,
            upload_limits,
        }
    }

    /// The node's status, as this listener shows it.
    pub(crate) fn status(&self) -> NodeStatus {
        self.restrictions.redact(self.service.status())
    }

    /// The result of a health check, as this listener shows it.
    pub(crate) fn health(&self) -> (NodeStatus, Readiness) {
        let (status, readiness) = self.service.readiness();
        (self.restrictions.redact(status), readiness)
    }

    /// Serves a request. A read is cancelled with its caller. A request that may write, including a
    /// wrapped read, runs to completion.
    ///
    /// `of_connection` is for a connection that signals its hangup instead of dropping the call.
    pub(crate) async fn call(
        &self,
        request: ClientRequest,
        consistency: Consistency,
        permit: Arc<Permit>,
        of_connection: Option<Hangup>,
    ) -> Result<Reply, ApiError> {
        self.restrictions.check_path(&request.path)?;
        match request.operation {
            Operation::Read | Operation::List | Operation::Scan if request.wrap.is_none() => {
                let call = match self.service.reads_locally() {
                    false => self.service.respond(request, Hangup::default(), consistency),
                    // A denial is audited once the leader has confirmed it. A client must not evade
                    // that by disconnecting.
                    true => Box::pin(self.begin(permit.clone(), |service| {
                        serve(service, request, Hangup::default(), consistency)
                    })),
                };
                let outcome = self.ports.within(self.time_limit + TIME_LIMIT_GRACE, call).await;
                drop(permit);
                match outcome {
                    Ok(outcome) => outcome.map_err(ApiError::from),
                    Err(Elapsed) => Err(ApiError::from_code(ErrorCode::DeadlineExceeded)),
                }
            }
            _ => {
                let (_waiting, own) = Hangup::pair();
                let hangup = of_connection.unwrap_or(own);
                self.detached(permit, |service| serve(service, request, hangup, consistency)).await
            }
        }
    }

    /// Checks that the caller may initialize this node, or join it to a cluster.
    pub(crate) fn check_init_token(&self, headers: &http::HeaderMap) -> Result<MayInit, ApiError> {
        // A node without an init token ignores these headers, even if they are malformed.
        let token = crate::head::token(headers).ok().flatten();
        self.service.check_init_token(token.as_ref())?;
        Ok(MayInit(()))
    }

    /// Initializes the cluster. `replaces` confirms that an earlier one is lost.
    pub(crate) async fn init(
        &self,
        _: MayInit,
        request: InitRequest,
        replaces: bool,
        permit: Arc<Permit>,
    ) -> Result<InitResponse, ApiError> {
        let created = self.detached(permit, move |service| {
            Box::pin(async move {
                match replaces {
                    true => service.init_replacement(request).await,
                    false => service.init(request).await,
                }
            })
        });
        created.await
    }

    /// Submits a key share, and returns the redacted status. `reset` overrides `migrate`.
    pub(crate) async fn unseal(
        &self,
        share: Zeroizing<Vec<u8>>,
        reset: bool,
        migrate: bool,
        permit: Arc<Permit>,
    ) -> Result<NodeStatus, ApiError> {
        let status = self.detached(permit, move |service| {
            Box::pin(async move {
                if migrate && !reset {
                    service.migrate_seal(share).await
                } else {
                    service.unseal(share, reset).await
                }
            })
        });
        Ok(self.restrictions.redact(status.await?))
    }

    /// Joins this node to a cluster.
    pub(crate) async fn join(
        &self,
        _: MayInit,
        request: JoinRequest,
        permit: Arc<Permit>,
    ) -> Result<(), ApiError> {
        self.detached(permit, move |service| Box::pin(async move { service.join(request).await }))
            .await
    }

    /// Starts streaming a backup. Dropping the stream cancels it.
    pub(crate) async fn save(
        &self,
        request: Request,
        permit: Arc<Permit>,
    ) -> Result<SnapshotBytes, ApiError> {
        let bytes = self.service.save_snapshot(request).await?;
        Ok(backup::with_permit(bytes, permit))
    }

    /// Restores or previews the backup in `parts`. Only the idle timeout applies. Once the upload
    /// is complete, the restore finishes even if the client disconnects.
    pub(crate) async fn restore(
        &self,
        request: Request,
        force: bool,
        parts: SnapshotBytes,
        permit: Arc<Permit>,
    ) -> Result<Response, ApiError> {
        let parts = backup::bounded(parts, self.upload_limits, self.ports.clone());
        let restored = self.begin(permit, |service| {
            Box::pin(async move {
                match request.path == backup::PREVIEW {
                    true => service.preview_restore(request, force, parts).await,
                    false => service.restore_snapshot(request, force, parts).await,
                }
            })
        });
        restored.await.map_err(ApiError::from)
    }

    /// The maximum size of an uploaded backup.
    pub(crate) fn backup_bytes_max(&self) -> u64 {
        self.upload_limits.bytes_max
    }

    /// Runs `work` to completion, even if the caller is dropped or the time limit passes.
    async fn detached<T: Send + 'static, E: Into<ApiError> + Send + 'static>(
        &self,
        permit: Arc<Permit>,
        work: impl FnOnce(Arc<dyn Service>) -> BoxFuture<'static, Result<T, E>>,
    ) -> Result<T, ApiError> {
        let future = self.begin(permit, work);
        match self.ports.within(self.time_limit + TIME_LIMIT_GRACE, future).await {
            Ok(outcome) => outcome.map_err(E::into),
            Err(Elapsed) => Err(ApiError::from_code(ErrorCode::OutcomeUnknown)),
        }
    }

    fn begin<T: Send + 'static>(
        &self,
        permit: Arc<Permit>,
        work: impl FnOnce(Arc<dyn Service>) -> BoxFuture<'static, T>,
    ) -> SpawnOnDrop<T> {
        let work = work(Arc::clone(&self.service));
        let work = async move {
            let outcome = work.await;
            drop(permit);
            outcome
        };
        SpawnOnDrop::new(&self.ports, work)
    }
}

fn serve(
    service: Arc<dyn Service>,
    request: ClientRequest,
    hangup: Hangup,
    consistency: Consistency,
) -> BoxFuture<'static, Served> {
    Box::pin(async move { service.respond(request, hangup, consistency).await })
}

/// A future that is spawned if it is dropped before it completes. A request therefore costs a task
/// only if its caller stops waiting.
pub struct SpawnOnDrop<T: Send + 'static> {
    work: Option<BoxFuture<'static, T>>,
    spawn: Arc<dyn Spawn>,
}

impl<T: Send + 'static> SpawnOnDrop<T> {
    /// Makes `work` run to completion.
    pub fn new(ports: &Ports, work: impl Future<Output = T> + Send + 'static) -> Self {
        Self { work: Some(Box::pin(work)), spawn: Arc::clone(&ports.spawn) }
    }
}

impl<T: Send + 'static> Future for SpawnOnDrop<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        // The future is taken out while it is polled, so that it is not spawned after a panic.
        let mut work = self.work.take().expect("it is not polled after its end");
        let polled = work.as_mut().poll(context);
        if polled.is_pending() {
            self.work = Some(work);
        }
        polled
    }
}

impl<T: Send + 'static> Drop for SpawnOnDrop<T> {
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
    async fn work_completes_even_if_its_future_is_dropped() {
        for (is_started, is_awaited) in [(true, true), (true, false), (false, false)] {
            let tasks = Arc::new(Tasks::default());
            let (trigger, triggered) = oneshot::channel();
            let (end, ended) = oneshot::channel();
            let work = async move {
                triggered.await.unwrap();
                end.send(()).unwrap();
                Ok::<(), ()>(())
            };
            let mut future = SpawnOnDrop { work: Some(Box::pin(work)), spawn: tasks.clone() };
            if is_started {
                assert!((&mut future).now_or_never().is_none());
            }
            trigger.send(()).unwrap();
            if is_awaited {
                assert!(future.await.is_ok());
            } else {
                drop(future);
            }
            let left = std::mem::take(&mut *tasks.0.lock().unwrap());
            assert_eq!(left.len(), usize::from(!is_awaited));
            futures::future::join_all(left).await;
            ended.await.expect("it came to its end");
        }
    }
}
