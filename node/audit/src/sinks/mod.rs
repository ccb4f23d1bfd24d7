//! Where audit records really go: files, standard output, the system log, sockets.
//!
//! Owns the configuration of audit devices and their sinks. Invariant: a device writes only where
//! this node's own configuration says; what an API names passes [`DeviceConfig::check_from_api`]
//! first. How lines look, which are accepted and what happens when a device fails is the core's.

mod config;

mod file;
mod later;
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
pub use later::Place;

use later::LaterFile;
use socket::SocketSink;
use stdout::StdoutSink;
use syslog::SyslogSink;

/// Starts the writer of a device, which opens the place, and again where it fails. `known` is the
/// newest head that the cluster has of it.
pub fn start_device(place: Place, known: Option<Head>, ports: &Ports) -> Arc<Device> {
    let options = place.config.device.clone();
    let sink: Box<dyn Sink> = match &place.config.target {
        Target::File { .. } => {
            let sink = Box::new(LaterFile::new(Ok(place)));
            return Device::start_unopened(options, sink, known, ports);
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
    Device::start(options, sink, Tail::EMPTY, known, ports)
}

/// Starts a device that rejects every record, because this node cannot use its configuration.
pub fn start_unusable(
    path: String,
    reason: String,
    known: Option<Head>,
    ports: &Ports,
) -> Arc<Device> {
    let options = DeviceOptions { path, ..DeviceOptions::default() };
    Device::start_unopened(options, Box::new(LaterFile::new(Err(reason))), known, ports)
}

/// Fails if a file device cannot open its file.
pub async fn probe_file(place: Place) -> Result<(), SinkError> {
    place.open().await.map(drop)
}

/// Fails if a device that sends has no receiver. Enabled, it could block every request.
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

/// Runs what may wait for a disk or a receiver where it holds up nobody.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SinkError> + Send + 'static,
) -> Result<T, SinkError> {
    let panicked = |_| Err(io::Error::other("a task that writes the audit log panicked").into());
    tokio::task::spawn_blocking(work).await.unwrap_or_else(panicked)
}
