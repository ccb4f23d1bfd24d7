//! Requests that time out on lack of progress instead of total time.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use conclave_ports::Clock;
use futures::future::{BoxFuture, FutureExt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::transport::Stream;

/// A request extension that replaces the usual time limit, for a large upload or a slow operation.
#[derive(Debug, Clone, Copy)]
pub struct Transfer {
    silence_max: Duration,
    pub(crate) time_max: Duration,
}

impl Transfer {
    /// The request fails once no byte was sent or received for `silence_max`. `time_max` limits the
    /// whole request, against a server that trickles bytes without end.
    #[must_use]
    pub const fn new(silence_max: Duration, time_max: Duration) -> Self {
        Self { silence_max, time_max }
    }

    pub(crate) fn watch(self, stream: Stream, clock: Arc<dyn Clock>) -> Stream {
        let timer = clock.sleep(self.silence_max);
        let progressed = clock.monotonic();
        Box::new(Watched { stream, clock, silence_max: self.silence_max, progressed, timer })
    }
}

/// A connection that fails when it is silent in both directions. One task must drive both.
struct Watched {
    stream: Stream,
    clock: Arc<dyn Clock>,
    silence_max: Duration,
    /// The time of the last read or write.
    progressed: Duration,
    timer: BoxFuture<'static, ()>,
}

impl Watched {
    fn check<T>(
        &mut self,
        poll: Poll<io::Result<T>>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        if poll.is_ready() {
            self.progressed = self.clock.monotonic();
            return poll;
        }
        loop {
            ready!(self.timer.poll_unpin(context));
            let silence = self.clock.monotonic().saturating_sub(self.progressed);
            self.timer = self.clock.sleep(self.silence_max.saturating_sub(silence));
            if silence >= self.silence_max {
                let message = format!("no progress for {} s", self.silence_max.as_secs());
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, message)));
            }
        }
    }
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_read(context, buffer);
        self.check(poll, context)
    }
}

impl AsyncWrite for Watched {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.check(poll, context)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[derive(Clone, Default)]
    struct Seconds(Arc<AtomicU64>);

    impl Clock for Seconds {
        fn wall_ms(&self) -> u64 {
            0
        }

        fn monotonic(&self) -> Duration {
            Duration::from_secs(self.0.load(Ordering::Relaxed))
        }

        fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
            let (clock, end) = (self.clone(), self.monotonic() + duration);
            Box::pin(std::future::poll_fn(move |_| {
                if clock.monotonic() >= end { Poll::Ready(()) } else { Poll::Pending }
            }))
        }
    }

    #[tokio::test]
    async fn a_byte_in_either_direction_is_progress() {
        let (clock, (ours, mut theirs)) = (Seconds::default(), tokio::io::duplex(64));
        let transfer = Transfer::new(Duration::from_secs(10), Duration::MAX);
        let mut ours = transfer.watch(Box::new(ours), Arc::new(clock.clone()));
        for round in 0..8 {
            if round < 4 {
                ours.write_u8(0).await.unwrap();
            } else {
                theirs.write_u8(0).await.unwrap();
                ours.read_u8().await.unwrap();
            }
            clock.0.fetch_add(9, Ordering::Relaxed);
            assert!(ours.read_u8().now_or_never().is_none());
        }
        clock.0.fetch_add(1, Ordering::Relaxed);
        assert_eq!(ours.read_u8().await.unwrap_err().to_string(), "no progress for 10 s");
    }
}
