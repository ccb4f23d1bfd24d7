//! Ties event subscriptions, which never end by themselves, to their connection.

use std::sync::{Arc, Mutex, PoisonError};

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use http::{Extensions, Request};
use tokio::sync::watch;

use crate::core::{Error, ErrorCode, WatchStream};
use crate::error::ApiError;

/// What precedes the event type in a subscription's path.
pub(crate) const PATH: &str = "sys/events/subscribe/";

/// One connection's subscriptions.
#[derive(Clone)]
pub(crate) struct Subscriptions {
    shutdown: watch::Receiver<bool>,
    web_socket: Arc<Mutex<Option<BoxFuture<'static, ()>>>>,
}

impl Subscriptions {
    pub(crate) fn new(shutdown: watch::Receiver<bool>) -> Self {
        Self { shutdown, web_socket: Arc::default() }
    }

    /// Makes this available to a request that subscribes. Other requests are spared the allocation.
    pub(crate) fn attach<B>(&self, request: &mut Request<B>) {
        let path = request.uri().path();
        if path.starts_with("/conclave.v1.Watch/") || path.contains(PATH) {
            request.extensions_mut().insert(self.clone());
        }
    }

    pub(crate) fn of(extensions: &Extensions) -> Result<Self, ApiError> {
        let encoded = || ApiError::invalid(format!("'{PATH}' must not be percent-encoded"));
        extensions.get().cloned().ok_or_else(encoded)
    }

    /// Ends `batches` with an error when the node shuts down, so that the client moves on.
    pub(crate) fn until_shutdown(&self, batches: WatchStream) -> WatchStream {
        let mut shutdown = self.shutdown.clone();
        let stopped = Box::pin(async move { _ = shutdown.wait_for(|stop| *stop).await });
        let stopping = || Error::new(ErrorCode::Unavailable, "this node is shutting down");
        let next = stream::try_unfold(batches.take_until(stopped), move |mut batches| async move {
            Ok(Some((batches.next().await.ok_or_else(stopping)??, batches)))
        });
        next.boxed()
    }

    /// Sets what runs once the connection has been upgraded.
    pub(crate) fn set_web_socket(&self, session: BoxFuture<'static, ()>) {
        *self.web_socket.lock().unwrap_or_else(PoisonError::into_inner) = Some(session);
    }

    /// Runs the WebSocket session in the connection's task, so that the listener's limits still
    /// apply.
    pub(crate) async fn serve_web_socket(&self) {
        let session = self.web_socket.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(session) = session {
            session.await;
        }
    }
}
