//! Runs blocking file I/O from async code.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use conclave_ports::Spawn;
use openraft::AsyncRuntime;
use tokio::sync::{mpsc, oneshot};

/// A thread for periodic work, for which [`run`] would start a new thread every time. The thread
/// exits when this is dropped.
pub(crate) struct Worker(mpsc::Sender<Box<dyn FnOnce() + Send>>);

impl Worker {
    pub(crate) fn start(name: &'static str, spawn: &dyn Spawn) -> Self {
        let (sender, mut queue) = mpsc::channel(1);
        let worker = Self(sender);
        let serve = async move {
            while let Some(work) = queue.recv().await {
                work();
            }
        };
        spawn.spawn_apart(name, Box::pin(serve));
        worker
    }

    /// Runs `work` on the thread, and returns its result.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (sender, result) = oneshot::channel();
        // Work that is refused drops its sender, which ends the wait below.
        drop(self.0.send(Box::new(move || drop(sender.send(work())))).await);
        result.await.map_err(|_| io::Error::other("the worker thread has exited"))?
    }
}

/// Runs `work` on a new thread. On a runtime without threads, which returns `Unsupported`, `work`
/// runs inline.
pub(crate) async fn run<R, T>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T>
where
    R: AsyncRuntime,
    T: Send + 'static,
{
    // The runtime drops a closure that it refuses to run. The shared slot keeps `work` available.
    let slot = Arc::new(Mutex::new(Some(work)));
    let shared = slot.clone();
    let result = R::spawn_blocking(move || take(&shared).map(|work| work())).await;
    match result {
        Ok(Some(value)) => Ok(value),
        Err(error) if error.kind() != io::ErrorKind::Unsupported => Err(error),
        Ok(None) | Err(_) => match take(&slot) {
            Some(work) => Ok(work()),
            None => Err(io::Error::other("a blocking task was cancelled")),
        },
    }
}

fn take<W>(slot: &Mutex<Option<W>>) -> Option<W> {
    slot.lock().unwrap_or_else(PoisonError::into_inner).take()
}

#[cfg(test)]
mod tests {
    use std::thread::{self, JoinHandle};

    use futures::future::BoxFuture;

    use super::*;

    #[derive(Default)]
    struct Threads(Mutex<Vec<JoinHandle<()>>>);

    impl Spawn for Threads {
        fn spawn(&self, name: &'static str, _: BoxFuture<'static, ()>) {
            panic!("{name} would block the runtime");
        }

        fn spawn_apart(&self, _: &'static str, task: BoxFuture<'static, ()>) {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let thread = thread::Builder::new().spawn(move || runtime.block_on(task));
            self.0.lock().unwrap().push(thread.unwrap());
        }
    }

    #[tokio::test]
    async fn a_worker_keeps_one_thread_until_it_is_dropped() {
        let threads = Threads::default();
        let worker = Worker::start("test", &threads);
        let started = threads.0.lock().unwrap().pop().unwrap();
        for _ in 0..3 {
            let id = worker.run(|| Ok(thread::current().id())).await.unwrap();
            assert_eq!(id, started.thread().id());
        }
        drop(worker);
        started.join().unwrap();
    }
}
