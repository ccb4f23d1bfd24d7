//! Streams backups with a size limit and an idle timeout, without buffering them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use conclave_ports::{Elapsed, Ports};
use conclave_routes::restore::Options;
use futures::StreamExt;
use futures::stream;

use crate::SnapshotBytes;
use crate::admission::Permit;
use crate::error::ApiError;
use crate::head::Query;

/// The limits on an uploaded backup.
#[derive(Debug, Clone, Copy)]
pub(crate) struct UploadLimits {
    /// The total size.
    pub(crate) bytes_max: u64,
    /// The longest wait for the next chunk.
    pub(crate) idle_time: Duration,
}

/// Passes the chunks through, and ends with an error once a limit is exceeded.
pub(crate) fn bounded(parts: SnapshotBytes, limits: UploadLimits, ports: Ports) -> SnapshotBytes {
    let begin = Some((parts, 0_u64));
    let next = move |state: Option<(SnapshotBytes, u64)>| {
        let ports = ports.clone();
        async move {
            let (mut parts, before) = state?;
            let part = match ports.within(limits.idle_time, parts.next()).await {
                Ok(part) => part?,
                Err(Elapsed) => {
                    Err(io::Error::new(io::ErrorKind::TimedOut, "timed out waiting for more data"))
                }
            };
            let sum = before + part.as_ref().map_or(0, |part| part.len() as u64);
            match part {
                Ok(_) if sum > limits.bytes_max => Some((Err(too_large(limits.bytes_max)), None)),
                Ok(part) => Some((Ok(part), Some((parts, sum)))),
                Err(error) => Some((Err(error), None)),
            }
        }
    };
    stream::unfold(begin, next).boxed()
}

/// Holds the request's permit until the stream is dropped.
pub(crate) fn with_permit(bytes: SnapshotBytes, permit: Arc<Permit>) -> SnapshotBytes {
    bytes
        .map(move |part| {
            let _held = &permit;
            part
        })
        .boxed()
}

/// The error for a backup that exceeds the size limit.
pub(crate) fn too_large(bytes_max: u64) -> io::Error {
    let text = format!("the backup exceeds {bytes_max} bytes");
    io::Error::new(io::ErrorKind::FileTooLarge, text)
}

/// Checks a client's options for a restore, and returns them as the query of the core request.
pub(crate) fn restore_query(query: &Query) -> Result<Query, ApiError> {
    Ok(Options::from_query(query).map_err(ApiError::invalid)?.to_query())
}

/// A preview has its own path, because an older node would ignore a parameter and restore.
pub(crate) const PREVIEW: &str = "sys/storage/raft/snapshot-preview";
