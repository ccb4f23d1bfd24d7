//! The connection to one process, and go-plugin's own services on it.

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use conclave_ports::Ports;
use conclave_supervisor::Exit;
use futures::future::{BoxFuture, FutureExt as _, pending};
use h2::SendStream;
use http::HeaderMap;
use prost::Message;
use tokio::net::{UnixListener, UnixStream};
use tokio_rustls::TlsAcceptor;

use crate::broker::{Callbacks, Server};
use crate::error::not_started;
use crate::grpc::{self, Budget, Client, HEADER_BYTES_MAX, WINDOW_BYTES};
use crate::handshake::Handshake;
use crate::output::Output;
use crate::tls::{self, Identity};
use crate::{PluginError, lock};

pub(crate) struct Session {
    client: Client,
    budget: Arc<Budget>,
    acceptor: TlsAcceptor,
    directory: PathBuf,
    broker: Mutex<SendStream<Bytes>>,
    next_id: AtomicU32,
}

/// Moves a session's bytes. It returns `Some` if the plugin hangs, and `None` if it disconnects.
pub(crate) type Driver = BoxFuture<'static, Option<Exit>>;

#[derive(Message)]
struct Announcement {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(string, tag = "2")]
    network: String,
    #[prost(string, tag = "3")]
    address: String,
}

impl Session {
    pub(crate) async fn connect(
        handshake: Handshake,
        identity: &Identity,
        directory: &Path,
        output: Arc<Output>,
        ports: Ports,
    ) -> Result<(Self, Driver), Box<dyn std::error::Error + Send + Sync>> {
        let (connector, acceptor) = identity.trust(handshake.certificate)?;
        let socket = UnixStream::connect(handshake.socket).await?;
        let stream = connector.connect(tls::NAME.try_into()?, socket).await?;
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(WINDOW_BYTES).initial_connection_window_size(4 * WINDOW_BYTES);
        builder.max_header_list_size(HEADER_BYTES_MAX).enable_push(false);
        // Late responses to cancelled calls count as such errors, and must not end the connection.
        builder.max_local_error_reset_streams(None);
        let (sender, connection) = builder.handshake(stream).await?;
        let (client, checker) = (Client(sender.clone()), Client(sender));
        // A plugin announces nothing to the node, so that direction is never read.
        let (_, broker) = client.open(BROKER, HeaderMap::new()).await?;
        let (printed, mut request) = client.open(OUTPUT, HeaderMap::new()).await?;
        request.send_data(grpc::frame(&[]), true)?;
        let driver = async move {
            tokio::select! {
                _ = connection => None,
                exit = heartbeat(checker, &ports) => exit,
                never = output.drain_stream(printed, &ports).then(|_| pending()) => never,
            }
        };
        let (budget, directory) = (Arc::new(Budget::new()), directory.to_owned());
        let (broker, next_id) = (Mutex::new(broker), AtomicU32::new(1));
        Ok((Self { client, budget, acceptor, directory, broker, next_id }, driver.boxed()))
    }

    /// An ID for an instance or a callback server.
    pub(crate) fn next_id(&self) -> u32 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) async fn call(
        &self,
        method: &str,
        headers: HeaderMap,
        request: &[u8],
    ) -> Result<Bytes, PluginError> {
        self.client.call(method, headers, grpc::frame(request), &self.budget).await
    }

    /// Opens a socket for callbacks, and announces it under the returned ID.
    pub(crate) fn listen(
        &self,
        callbacks: Arc<dyn Callbacks>,
    ) -> Result<(u32, Server), PluginError> {
        let id = self.next_id();
        let path = self.directory.join(format!("node-{id}"));
        let listener = UnixListener::bind(&path).map_err(not_started)?;
        let address = path.to_string_lossy().into_owned();
        let announcement = Announcement { id, network: "unix".into(), address };
        lock(&self.broker).send_data(grpc::frame(&announcement.encode_to_vec()), false)?;
        let (acceptor, budget) = (self.acceptor.clone(), self.budget.clone());
        Ok((id, Server { path, listener, acceptor, budget, callbacks }))
    }
}

/// Seconds are counted rather than timed, so a suspended machine kills nothing.
async fn heartbeat(client: Client, ports: &Ports) -> Option<Exit> {
    let budget = Budget::new();
    loop {
        ports.clock.sleep(HEARTBEAT_INTERVAL).await;
        // A gRPC server disconnects a client that sends HTTP/2 pings this often.
        let mut check = pin!(client.call(HEALTH, HeaderMap::new(), grpc::frame(&[]), &budget));
        for silent_seconds in 1.. {
            match ports.within(Duration::from_secs(1), &mut check).await {
                Ok(Err(PluginError::Disconnected)) => return None,
                Ok(_) => break,
                Err(_) if silent_seconds >= SILENT_SECONDS_MAX => return Some(Exit::Hung),
                Err(_) => {}
            }
        }
    }
}

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
const SILENT_SECONDS_MAX: u32 = 30;

const BROKER: &str = "/plugin.GRPCBroker/StartStream";
const OUTPUT: &str = "/plugin.GRPCStdio/StreamStdio";
const HEALTH: &str = "/grpc.health.v1.Health/Check";
