//! Serves a plugin's calls to the node. Each instance has its own socket, which the node announces
//! on the broker's stream.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use h2::RecvStream;
use http::Request;
use tokio::net::{UnixListener, UnixStream};
use tokio_rustls::TlsAcceptor;

use crate::grpc::{self, Budget, HEADER_BYTES_MAX, WINDOW_BYTES};
use crate::{PluginError, Status};

/// The node's services for one instance of a plugin.
pub trait Callbacks: Send + Sync {
    /// Handles a call to `method`, such as `/pb.Storage/Get`. Both messages are protobuf, and the
    /// request is untrusted. The future is dropped if the instance ends.
    fn call<'a>(&'a self, method: &'a str, request: Bytes) -> BoxFuture<'a, Result<Bytes, Status>>;
}

pub(crate) struct Server {
    pub(crate) path: PathBuf,
    pub(crate) listener: UnixListener,
    pub(crate) acceptor: TlsAcceptor,
    pub(crate) budget: Arc<Budget>,
    pub(crate) callbacks: Arc<dyn Callbacks>,
}

impl Server {
    /// Serves one connection at a time. A plugin connects again after it has been idle.
    pub(crate) async fn run(self, ports: conclave_ports::Ports) {
        loop {
            if let Ok((socket, _)) = self.listener.accept().await {
                Box::pin(self.serve(socket)).await;
            }
            ports.clock.sleep(ACCEPT_INTERVAL).await;
        }
    }

    async fn serve(&self, socket: UnixStream) -> Option<()> {
        let stream = self.acceptor.accept(socket).await.ok()?;
        let mut builder = h2::server::Builder::new();
        builder.initial_window_size(WINDOW_BYTES).initial_connection_window_size(4 * WINDOW_BYTES);
        builder.max_header_list_size(HEADER_BYTES_MAX).max_concurrent_streams(CALLS_MAX.into());
        builder.max_pending_accept_reset_streams(CALLS_WITH_CANCELLED_MAX);
        let mut connection = builder.handshake(stream).await.ok()?;
        let mut calls = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(_) = calls.next() => {}
                accepted = connection.accept() => {
                    let (request, sender) = accepted?.ok()?;
                    if calls.len() < CALLS_WITH_CANCELLED_MAX {
                        calls.push(async { grpc::respond(sender, self.handle(request).await) });
                    }
                }
            }
        }
    }

    async fn handle(&self, request: Request<RecvStream>) -> Result<Bytes, Status> {
        let (head, mut body) = request.into_parts();
        let refusal = |error: PluginError| Status::unknown(error.to_string());
        let (bytes, _permit) = self.budget.read(&mut body).await.map_err(refusal)?;
        // A flood of calls must not occupy the thread.
        tokio::task::coop::consume_budget().await;
        self.callbacks.call(head.uri.path(), grpc::unframe(bytes).map_err(refusal)?).await
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        _ = std::fs::remove_file(&self.path);
    }
}

/// Further calls wait in the plugin.
const CALLS_MAX: u16 = 256;
/// A call runs to its end even if the plugin cancels it.
const CALLS_WITH_CANCELLED_MAX: usize = 1024;
const ACCEPT_INTERVAL: std::time::Duration = std::time::Duration::from_millis(100);
