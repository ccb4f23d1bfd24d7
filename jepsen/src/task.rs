//! Background tasks.

/// Runs `future` as a task of the current runtime.
#[expect(clippy::disallowed_methods, reason = "black-box tests run on tokio itself")]
pub(crate) fn spawn<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> tokio::task::JoinHandle<T> {
    tokio::spawn(future)
}

/// Runs `future` on its own thread and runtime, at the lowest priority. Like a client on another
/// machine, it then takes no CPU time from the nodes.
pub(crate) async fn run_niced<T: Send + 'static>(
    future: impl Future<Output = anyhow::Result<T>> + Send + 'static,
) -> anyhow::Result<T> {
    let (done, outcome) = tokio::sync::oneshot::channel();
    let run = || {
        // On Linux, this affects only the calling thread.
        rustix::process::nice(19)?;
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(future)
    };
    std::thread::Builder::new().spawn(move || drop(done.send(run())))?;
    outcome.await?
}
