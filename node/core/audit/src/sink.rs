//! The output interface of a device.

use std::io;

use bytes::Bytes;
use futures::future::BoxFuture;

use crate::Tail;

/// A destination for lines. One dedicated task runs each call to completion, so `append` may block.
pub trait Sink: Send + 'static {
    /// Passes complete, newline-terminated lines to the OS.
    ///
    /// # Errors
    /// Reports how much was written before the failure.
    fn append(&mut self, lines: Vec<Bytes>) -> BoxFuture<'_, Result<(), AppendError>>;

    /// Syncs all earlier appends. It may run concurrently with later ones.
    ///
    /// # Errors
    /// Appended lines may be lost.
    fn sync(&mut self) -> BoxFuture<'static, Result<(), SinkError>>;

    /// Reopens the destination after log rotation or a failure.
    ///
    /// # Errors
    /// The destination cannot be opened; the old one stays in use.
    fn reopen(&mut self) -> BoxFuture<'_, Result<Tail, SinkError>>;

    /// The maximum line length.
    fn line_bytes_max(&self) -> usize;
}

/// An incomplete append.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct AppendError {
    /// The number of complete lines written.
    pub lines: usize,
    /// The bytes written of the next line, which a later append can complete.
    pub bytes: usize,
    /// The cause.
    pub error: SinkError,
}

/// A sink failure.
#[derive(Debug, thiserror::Error)]
pub enum SinkError {
    /// No space is left.
    #[error("no space left for the audit log; logging resumes when space is freed")]
    Full,
    /// The write timed out.
    #[error("the audit device timed out; check that its receiver is running")]
    TimedOut,
    /// The destination is unsuitable or unreachable.
    #[error("{0}")]
    Unusable(String),
    /// An I/O error.
    #[error("the audit device failed and will be retried ({0})")]
    Io(#[source] io::Error),
}

impl From<io::Error> for SinkError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full,
            io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock => Self::TimedOut,
            _ => Self::Io(error),
        }
    }
}
