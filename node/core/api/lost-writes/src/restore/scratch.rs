//! The private copy of a backup in which a restore merges the state that it replaces.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;

use conclave_barrier::ledger::{
    Batch, BoxFuture, Committed, Ledger, LedgerError, LedgerView, ReadPoint,
};

use crate::adapted_view::AdaptedView;

/// A ledger that presents a copy of a backup as a cluster that was just promoted. Its first commit
/// stands for the promotion, and must change no row of a namespace.
pub struct Scratch {
    copy: Arc<dyn Ledger>,
    epoch: u64,
    began: ReadPoint,
}

impl Scratch {
    /// Promotes `copy` to `epoch`, which the restore will begin, at the cluster time `now_ms`.
    pub fn promote(copy: Arc<dyn Ledger>, epoch: u64, now_ms: u64) -> Arc<dyn Ledger> {
        let began = ReadPoint { revision: copy.view().revision() + 1, leader_ms: now_ms };
        Arc::new(Self { copy, epoch, began })
    }
}

impl Ledger for Scratch {
    fn view(&self) -> Arc<dyn LedgerView> {
        AdaptedView::promoted(self.copy.view(), self.epoch, self.began)
    }

    fn read_barrier(&self) -> BoxFuture<'_, Result<ReadPoint, LedgerError>> {
        Box::pin(std::future::ready(self.write_point().ok_or(LedgerError::NotLeader)))
    }

    fn write_point(&self) -> Option<ReadPoint> {
        Some(ReadPoint { revision: self.copy.view().revision(), ..self.began })
    }

    fn commit(&self, batch: Batch) -> BoxFuture<'_, Result<Committed, LedgerError>> {
        self.copy.commit(batch)
    }
}

/// Runs a future on this thread. A merge blocks its thread anyway, and unlike an executor's
/// `block_on`, this may be nested, as in the delivery of an upload.
pub fn block_on<F: Future>(future: F) -> F::Output {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    let (mut future, mut context) = (pin!(future), Context::from_waker(&waker));
    loop {
        match future.as_mut().poll(&mut context) {
            Poll::Ready(output) => return output,
            Poll::Pending => std::thread::park(),
        }
    }
}
