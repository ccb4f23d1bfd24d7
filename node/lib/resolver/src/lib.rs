//! Name look-ups and TCP connections that tolerate slow, partly silent or failing DNS.
//!
//! The system's resolver blocks, and cannot be cancelled. Each look-up therefore has a detached
//! thread: it outlives a caller that gives up, so a retry finds its result, and it never delays the
//! exit of the process. **A name has at most one look-up in progress**, and keeps its last
//! addresses until another look-up succeeds.
//!
//! Callers set their own time limits. They must authenticate the server, because an address may
//! be out of date.

mod connect;
mod resolver;

pub use connect::connect_any;
pub use resolver::Resolver;

#[expect(clippy::disallowed_methods, reason = "real sockets and name servers run in real time")]
async fn within<F: Future>(limit: std::time::Duration, future: F) -> Option<F::Output> {
    tokio::time::timeout(limit, future).await.ok()
}
