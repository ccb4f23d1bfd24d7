//! Runs blocking file I/O from async code.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use openraft::AsyncRuntime;

/// Runs `work` on the runtime's blocking pool. On a runtime without one, which returns
/// `Unsupported`, `work` runs inline.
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
