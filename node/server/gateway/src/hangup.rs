//! Signals to the node that a client is no longer waiting for its response.

use std::sync::{Arc, Weak};

/// Reports whether a request's client has disconnected or timed out. The default value never does.
#[derive(Debug, Clone, Default)]
pub struct Hangup(Option<Weak<()>>);

impl Hangup {
    /// A guard, and the hangup that happens when the guard is dropped.
    pub fn pair() -> (impl Send + Sync, Self) {
        let guard = Arc::new(());
        let hangup = Self(Some(Arc::downgrade(&guard)));
        (guard, hangup)
    }

    /// The hangup of an HTTP/1 request's connection. HTTP/2 drops an abandoned request instead.
    pub(crate) fn of_connection<B>(request: &http::Request<B>) -> Option<Self> {
        request.extensions().get().filter(|_| request.version() != http::Version::HTTP_2).cloned()
    }

    /// Whether the client has stopped waiting.
    pub fn has_happened(&self) -> bool {
        self.0.as_ref().is_some_and(|guard| guard.strong_count() == 0)
    }
}
