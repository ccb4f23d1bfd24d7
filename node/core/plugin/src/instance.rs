//! One mount's or connection's share of a process.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use conclave_ports::Ports;
use conclave_supervisor::Exit;
use futures::future::{FutureExt as _, RemoteHandle};
use http::HeaderMap;
use prost::Message;

use crate::process::{EXIT_TIME_MAX, Process};
use crate::{Callbacks, PluginError, grpc, lock};

/// A backend or database object in a plugin's process. It is not restarted: once it is no longer
/// [alive](Self::is_alive), its owner opens another.
pub struct Instance {
    address: Address,
    has_timed_out: AtomicBool,
    close_method: OnceLock<&'static str>,
    servers: Mutex<Vec<RemoteHandle<()>>>,
    calls: metrics::Counter,
    failures: metrics::Counter,
}

#[derive(Clone)]
struct Address {
    process: Arc<Process>,
    id: u32,
    ports: Ports,
}

impl Instance {
    pub(crate) fn new(process: Arc<Process>, kind: &'static str, ports: Ports) -> Self {
        Self {
            address: Address { id: process.session.next_id(), process, ports },
            has_timed_out: AtomicBool::new(false),
            close_method: OnceLock::new(),
            servers: Mutex::default(),
            calls: metrics::counter!("conclave_plugin_calls_total", "type" => kind),
            failures: metrics::counter!("conclave_plugin_call_failures_total", "type" => kind),
        }
    }

    /// False once its process has ended or a call has timed out, which may mean a deadlock.
    pub fn is_alive(&self) -> bool {
        self.address.process.state.is_running() && !self.has_timed_out.load(Ordering::Relaxed)
    }

    /// For how long its process has been unable to open a permitted file that was replaced. It still
    /// serves calls, but its owner should open another instance.
    pub fn outdated_for(&self) -> Option<Duration> {
        let Address { process, ports, .. } = &self.address;
        Some(ports.clock.monotonic().saturating_sub(*process.outdated_since.get()?))
    }

    /// Calls `method`, such as `/pb.Backend/Setup`, once. Dropping the future cancels the call.
    ///
    /// # Errors
    /// The plugin returns an error, ends, or takes more than 60 seconds.
    pub async fn call<Q: Message, R: Message + Default>(
        &self,
        method: &str,
        request: &Q,
    ) -> Result<R, PluginError> {
        self.call_within(CALL_TIME_MAX, method, request).await
    }

    /// Like [`call`](Self::call), with another time limit.
    ///
    /// # Errors
    /// As that function.
    pub async fn call_within<Q: Message, R: Message + Default>(
        &self,
        limit: Duration,
        method: &str,
        request: &Q,
    ) -> Result<R, PluginError> {
        self.call_handler(limit, method, request).await.inspect_err(|error| {
            self.has_timed_out
                .fetch_or(matches!(error, PluginError::TimedOut(_)), Ordering::Relaxed);
        })
    }

    /// Like [`call_within`](Self::call_within), for a method that may be slow in a healthy plugin.
    /// A timeout leaves the instance [alive](Self::is_alive) for its other calls.
    ///
    /// # Errors
    /// As that function.
    pub async fn call_handler<Q: Message, R: Message + Default>(
        &self,
        limit: Duration,
        method: &str,
        request: &Q,
    ) -> Result<R, PluginError> {
        self.calls.increment(1);
        let response = self.address.call(limit, method, &request.encode_to_vec()).boxed().await;
        response.and_then(grpc::decode).inspect_err(|error| {
            self.failures.increment((!matches!(error, PluginError::Status(_))).into());
        })
    }

    /// Serves `callbacks` until the instance is closed. Returns the broker ID, which the plugin must
    /// dial within five seconds.
    ///
    /// # Errors
    /// The process has ended.
    pub async fn serve(&self, callbacks: Arc<dyn Callbacks>) -> Result<u32, PluginError> {
        let Address { process, ports, .. } = &self.address;
        let (id, server) = process.session.listen(callbacks)?;
        let (state, serving) = (process.state.clone(), server.run(ports.clone()));
        let task = async move {
            tokio::select! {
                () = serving => {}
                _ = state.ended() => {}
            }
        };
        let (task, handle) = task.remote_handle();
        ports.spawn.spawn_contained("plugin callbacks", task.boxed());
        lock(&self.servers).push(handle);
        Ok(id)
    }

    /// Makes dropping the instance call `method` with an empty message. If that call hangs, the
    /// process is killed.
    pub fn close_with(&self, method: &'static str) {
        _ = self.close_method.set(method);
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        let Some(method) = self.close_method.take() else { return };
        if !self.address.process.state.is_running()
            || tokio::runtime::Handle::try_current().is_err()
        {
            return;
        }
        let (address, servers) = (self.address.clone(), std::mem::take(&mut *lock(&self.servers)));
        let close = async move {
            if let Err(PluginError::TimedOut(_)) = address.call(CLOSE_TIME_MAX, method, &[]).await {
                address.process.state.end(Exit::Hung);
            }
            drop(servers);
        };
        self.address.ports.spawn.spawn_contained("plugin close", close.boxed());
    }
}

impl Address {
    async fn call(
        &self,
        limit: Duration,
        method: &str,
        request: &[u8],
    ) -> Result<Bytes, PluginError> {
        let Self { process, id, ports } = self;
        let mut headers = HeaderMap::with_capacity(4);
        headers.insert("multiplex_id", (*id).into());
        // The plugin's deadline is later, so that the node is the one that notices a timeout.
        let deadline = format!("{}S", (limit.as_secs() + 5).min(GRPC_TIMEOUT_MAX));
        headers.insert("grpc-timeout", deadline.try_into().expect("a number is ASCII"));
        match ports.within(limit, process.session.call(method, headers, request)).await {
            Err(_) => Err(PluginError::TimedOut(limit)),
            Ok(Err(PluginError::Disconnected)) => {
                let exit = ports.within(2 * EXIT_TIME_MAX, process.state.ended()).await;
                Err(exit.map_or(PluginError::Disconnected, PluginError::from))
            }
            Ok(result) => result,
        }
    }
}

/// The header has at most eight digits.
const GRPC_TIMEOUT_MAX: u64 = 99_999_999;
const CALL_TIME_MAX: Duration = Duration::from_secs(60);
const CLOSE_TIME_MAX: Duration = Duration::from_secs(30);
