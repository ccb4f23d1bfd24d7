//! The file, standard output, syslog and socket sinks, and their configuration.
//!
//! A device writes only where the node's configuration allows. One that is enabled through the API
//! must pass [`DeviceConfig::check_allowed`].

mod config;

mod file;
mod lazy_file;
pub(crate) mod retention;
mod rotation;
mod socket;
mod stdout;
mod syslog;

#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

use conclave_ports::Ports;

use crate::{Device, DeviceOptions, Head, Sink, SinkError, Tail};

pub use config::{AuditConfig, DeviceConfig, DeviceConfigError, RawDevice, SocketAddress, Target};
pub use lazy_file::Destination;

use lazy_file::LazyFile;
use retention::Retention;
use socket::SocketSink;
use stdout::StdoutSink;
use syslog::SyslogSink;

/// Starts a device. `anchor` is the cluster's latest for it.
pub fn start_device(destination: Destination, anchor: Option<Head>, ports: &Ports) -> Arc<Device> {
    let options = destination.config.device.clone();
    let sink: Box<dyn Sink> = match &destination.config.target {
        Target::File { .. } => {
            let retention = Retention::of(&destination.config, ports);
            let sink = Box::new(LazyFile::new(Ok(destination), retention.clone()));
            return Device::begin(options, sink, None, anchor, retention, ports);
        }
        Target::Stdout => Box::new(StdoutSink { discards: false }),
        Target::Discard => Box::new(StdoutSink { discards: true }),
        Target::Syslog { socket, facility, tag, message_bytes_max } => {
            let clock = ports.clock.clone();
            Box::new(SyslogSink::new(socket.clone(), *facility, tag, *message_bytes_max, clock))
        }
        Target::Socket { address, write_timeout } => {
            Box::new(SocketSink::new(address.clone(), *write_timeout))
        }
    };
    Device::start(options, sink, Tail::EMPTY, anchor, ports)
}

/// Starts a device that rejects every record, because this node cannot use its configuration.
pub fn start_unusable(
    path: String,
    reason: String,
    anchor: Option<Head>,
    ports: &Ports,
) -> Arc<Device> {
    let options = DeviceOptions { path, ..DeviceOptions::default() };
    Device::start_unopened(options, Box::new(LazyFile::new(Err(reason), None)), anchor, ports)
}

/// Fails if a file device cannot open its file.
pub async fn probe_file(destination: Destination) -> Result<(), SinkError> {
    destination.open(None).await.map(drop)
}

/// Fails if a syslog or socket device has no receiver, and so could block every request.
pub async fn probe_receiver(target: Target) -> Result<(), SinkError> {
    blocking(move || {
        let reached = match &target {
            Target::Syslog { socket, .. } => syslog::connect(socket).map(drop),
            Target::Socket { address, write_timeout } => socket::probe(address, *write_timeout),
            Target::File { .. } | Target::Stdout | Target::Discard => Ok(()),
        };
        reached.map_err(|error| {
            SinkError::Unusable(format!("cannot reach the audit device's receiver: {error}"))
        })
    })
    .await
}

/// Runs I/O on the blocking thread pool.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SinkError> + Send + 'static,
) -> Result<T, SinkError> {
    let panicked = |_| Err(io::Error::other("a task that writes the audit log panicked").into());
    tokio::task::spawn_blocking(work).await.unwrap_or_else(panicked)
}
