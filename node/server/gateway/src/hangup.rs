//! Tells the node that nobody waits for a response any more.

use std::sync::{Arc, Weak};

/// Whether a request's client has disconnected or its time has run out. The default never happens.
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

    /// Whether nobody waits any more.
    pub fn has_happened(&self) -> bool {
        self.0.as_ref().is_some_and(|guard| guard.strong_count() == 0)
    }
}
