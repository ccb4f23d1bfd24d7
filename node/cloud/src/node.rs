//! A [`Cloud`] over a node's outbound network.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_mount::{EngineError, ErrorCode, Network, TlsOptions};
use conclave_ports::Ports;
use futures::future::{BoxFuture, FutureExt, TryFutureExt};
use http::Request;

use crate::{Cloud, Error, Exchange, Transport};

impl Cloud {
    /// Uses a node's network and clock, and trusts the system's certificate authorities.
    pub fn new(network: Arc<dyn Network>, ports: Ports) -> Self {
        Self::with_tls(network, ports, TlsOptions::default())
    }

    /// Like [`new`](Self::new), with other TLS settings.
    pub fn with_tls(network: Arc<dyn Network>, ports: Ports, tls: TlsOptions) -> Self {
        Self::over(Node { network, ports, tls })
    }
}

struct Node {
    network: Arc<dyn Network>,
    ports: Ports,
    tls: TlsOptions,
}

impl Transport for Node {
    fn http(&self, request: Request<Bytes>) -> Exchange<'_> {
        self.network.http(request, &self.tls).map_err(|error| Error::other(error.message)).boxed()
    }

    fn metadata(&self, request: Request<Bytes>) -> Exchange<'_> {
        self.network.metadata(request).map_err(|error| Error::other(error.message)).boxed()
    }

    fn now_ms(&self) -> u64 {
        self.ports.clock.wall_ms()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()> {
        self.ports.clock.sleep(duration)
    }
}

impl From<Error> for EngineError {
    fn from(error: Error) -> Self {
        let rejected = (400..500).contains(&error.status) && !error.is_throttling();
        let code = if rejected { ErrorCode::InvalidRequest } else { ErrorCode::Internal };
        Self::new(code, error.message)
    }
}
