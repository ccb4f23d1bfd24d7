//! Worker threads for CPU-heavy work.

use std::panic::{AssertUnwindSafe, catch_unwind};

use futures::channel::oneshot;

use crate::{Context, EngineError, ErrorCode};

/// Threads for work that takes milliseconds or more, such as hashing a password. Run inline, it
/// would delay every other request on the same thread.
///
/// The node's implementation bounds the running and queued work of each namespace.
pub trait Workers: Send + Sync + 'static {
    /// Queues `work`, or returns false if the queue is full. Queued work is dropped without running
    /// if its request's client disconnects first.
    fn start(&self, work: Box<dyn FnOnce() + Send>) -> bool;

    /// Moves the current request to a worker thread from its next poll on. Returns false if there
    /// is no current request, or it was already moved.
    fn offload(&self) -> bool {
        false
    }
}

impl Context<'_> {
    /// Continues the request on a worker thread. Call it before synchronous work of several
    /// milliseconds, such as building a CRL. Key generation uses other threads and does not delay
    /// it. In a job it does nothing; use [`blocking`](Self::blocking) there.
    pub fn offload(&self) -> impl Future<Output = ()> + use<> {
        let is_moving = self.workers().offload();
        async move {
            if is_moving {
                conclave_ports::yield_once().await;
            }
        }
    }
}

/// Runs `work` on a worker. It is not started if this future has been dropped by then.
///
/// # Errors
/// `Busy` if the queue is full; `DeadlineExceeded` if the work was abandoned; `Internal` if it
/// panicked.
pub(crate) async fn compute<T: Send + 'static>(
    workers: &dyn Workers,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, EngineError> {
    let (sender, result) = oneshot::channel();
    let is_queued = workers.start(Box::new(move || {
        if !sender.is_canceled() {
            drop(sender.send(catch_unwind(AssertUnwindSafe(work))));
        }
    }));
    if !is_queued {
        return Err(EngineError::new(
            ErrorCode::Busy,
            "too many passwords or keys are being computed; try again",
        ));
    }
    let abandoned =
        |_| EngineError::new(ErrorCode::DeadlineExceeded, "the client disconnected; try again");
    result.await.map_err(abandoned)?.map_err(|_| EngineError::internal("a computation panicked"))
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use futures::FutureExt;

    use super::*;
    use crate::testing::Inline;

    struct Full;

    impl Workers for Full {
        fn start(&self, _: Box<dyn FnOnce() + Send>) -> bool {
            false
        }
    }

    struct Abandons;

    impl Workers for Abandons {
        fn start(&self, work: Box<dyn FnOnce() + Send>) -> bool {
            drop(work);
            true
        }
    }

    #[test]
    fn compute_returns_the_result_or_an_error() {
        let run = |workers: &dyn Workers| {
            compute(workers, || 7).now_or_never().expect("ready").map_err(|error| error.code)
        };
        assert_eq!(run(&Inline), Ok(7));
        assert_eq!(run(&Full), Err(ErrorCode::Busy));
        assert_eq!(run(&Abandons), Err(ErrorCode::DeadlineExceeded));
        let panicked =
            compute::<()>(&Inline, || panic!("on purpose")).now_or_never().expect("ready");
        assert_eq!(panicked.unwrap_err().code, ErrorCode::Internal);
    }

    #[derive(Default)]
    struct Later(Mutex<Vec<Box<dyn FnOnce() + Send>>>);

    impl Workers for Later {
        fn start(&self, work: Box<dyn FnOnce() + Send>) -> bool {
            self.0.lock().unwrap().push(work);
            true
        }
    }

    #[test]
    fn work_is_not_started_once_its_request_has_ended() {
        let (workers, (started, was_started)) = (Later::default(), std::sync::mpsc::channel());
        assert!(compute(&workers, move || started.send(())).now_or_never().is_none());
        workers.0.into_inner().unwrap().pop().unwrap()();
        assert!(was_started.recv().is_err());
    }
}
