//! The standard output sink. The server log goes to standard error, so the two do not mix.

use std::io;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};

use super::file::append_to;
use crate::{AppendError, LINE_BYTES_MAX, Sink, SinkError, Tail};

/// Syncing and reopening have no effect.
pub(super) struct StdoutSink {
    /// Whether records are dropped instead.
    pub(super) discards: bool,
}

impl Sink for StdoutSink {
    fn append(&mut self, lines: Vec<Bytes>) -> BoxFuture<'_, Result<(), AppendError>> {
        ready(if self.discards { Ok(()) } else { append_to(io::stdout(), &lines) }).boxed()
    }

    fn sync(&mut self) -> BoxFuture<'static, Result<(), SinkError>> {
        ready(Ok(())).boxed()
    }

    fn reopen(&mut self) -> BoxFuture<'_, Result<Tail, SinkError>> {
        ready(Ok(Tail::EMPTY)).boxed()
    }

    fn line_bytes_max(&self) -> usize {
        LINE_BYTES_MAX
    }
}
