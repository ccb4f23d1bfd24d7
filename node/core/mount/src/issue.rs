//! Leased credentials that another system generates, such as access keys.

use std::time::Duration;

use bytes::Bytes;
use futures::channel::oneshot;
use serde::Serialize;

use crate::{Context, EngineError, LEASE_PRIVATE_BYTES_MAX, NewLease, Reply, Response};

/// The result of the action of [`Context::issue`].
#[must_use]
#[non_exhaustive]
pub struct Issued<T> {
    /// The response's `data`.
    pub data: T,
    /// Replaces [`NewLease::private`].
    pub private: Option<Bytes>,
    /// Shortens the lease, if the other system granted less time than was requested.
    pub ttl_ms: Option<u64>,
}

/// Receives the serialised [`Issued`] once the action that creates the credential has succeeded.
pub type PendingIssue = oneshot::Receiver<Issued<Bytes>>;

impl<T> Issued<T> {
    /// A result that leaves the lease as it is.
    pub fn new(data: T) -> Self {
        Self { data, private: None, ttl_ms: None }
    }

    /// Replaces the lease's private data, which the renewal and revocation hooks receive.
    pub fn with_private(self, private: impl Into<Bytes>) -> Self {
        Self { private: Some(private.into()), ..self }
    }

    /// Shortens the lease to `ttl`.
    pub fn with_ttl(self, ttl: Duration) -> Self {
        Self { ttl_ms: u64::try_from(ttl.as_millis()).ok(), ..self }
    }
}

impl Context<'_> {
    /// Declares that the lease cannot identify its credential before the action of [`Self::issue`]
    /// has returned. If that action is interrupted or fails with `OutcomeUnknown`, operators find
    /// the request in `sys/leases/unknown`.
    pub fn record_call(&mut self) {
        self.backend.host().record_call();
    }

    /// Like [`NewLease::after`], for an action that produces the response's data. If it fails or the
    /// node crashes, the revocation hook gets the original `lease.private`, which must therefore be
    /// enough to find what the action created.
    pub fn issue<T: Serialize>(
        &mut self,
        lease: NewLease,
        limit: Duration,
        action: impl Future<Output = Result<Issued<T>, EngineError>> + Send + 'static,
    ) -> Reply<T> {
        let (sender, receiver) = oneshot::channel();
        self.backend.host().expect_issue(receiver);
        Reply::pending(lease.after(limit, async move {
            let Issued { data, private, ttl_ms } = action.await?;
            if private.as_ref().is_some_and(|private| private.len() > LEASE_PRIVATE_BYTES_MAX) {
                return Err(EngineError::internal("an engine's private lease data is too large"));
            }
            let data = Response::json(&data)?.data.unwrap_or_default();
            let sent = sender.send(Issued { data, private, ttl_ms });
            sent.map_err(|_| EngineError::internal("no request is waiting for the credential"))
        }))
    }
}
