//! What an engine lends for a while.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};

use crate::{Context, EngineError, MountView};

/// What an engine does outside its own rows: makes a user of a database, say.
pub struct Effect {
    /// How long it may take. It is dropped then, and counts as failed.
    pub limit: Duration,
    /// Does it.
    pub run: BoxFuture<'static, Result<(), EngineError>>,
}

/// The longest that [`NewLease::private`] may be.
pub const LEASE_PRIVATE_BYTES_MAX: usize = 4096;

/// The longest that an [`Effect`] may take.
pub const EFFECT_LIMIT_MAX: Duration = Duration::from_secs(30);

/// A lease on what an answer hands out. The core keeps it, shows it, ends it by time, with the
/// caller's token or by order, and then asks the engine to take back what it stands for.
#[derive(Default)]
pub struct NewLease {
    /// How long it lives; 0: as long as the mount says.
    pub ttl_ms: u64,
    /// The longest it may live, whatever is renewed; 0: as long as the mount says.
    pub max_ttl_ms: u64,
    /// Whether it can be renewed.
    pub renewable: bool,
    /// What the engine must know to renew and revoke it: the name of that user. Nobody else is shown
    /// it.
    pub private: Bytes,
    /// What must be done outside before it is worth anything; set by [`NewLease::after`].
    pub effect: Option<Effect>,
}

impl NewLease {
    /// The same for what exists only once `effect` was carried out.
    ///
    /// The core first commits that this is *intended*, with a lease that ends soon; then it runs
    /// `effect`, once; then the lease gets its own time, and the caller its answer. Wherever a node
    /// crashes between, the lease is there, ends, and [`Engine::revoke`](crate::Engine::revoke) takes
    /// back whatever `effect` came to. So `private` must name it before it is there.
    ///
    /// `limit`, at most [`EFFECT_LIMIT_MAX`], is how long it may take: the shorter, the sooner it is
    /// taken back after a crash.
    #[must_use]
    pub fn after(
        self,
        limit: Duration,
        effect: impl Future<Output = Result<(), EngineError>> + Send + 'static,
    ) -> Self {
        let limit = limit.min(EFFECT_LIMIT_MAX);
        Self { effect: Some(Effect { limit, run: effect.boxed() }), ..self }
    }
}

/// Tells no more than sizes and times: the rest is the engine's.
impl fmt::Debug for NewLease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewLease")
            .field("ttl_ms", &self.ttl_ms)
            .field("max_ttl_ms", &self.max_ttl_ms)
            .field("renewable", &self.renewable)
            .field("private_bytes", &self.private.len())
            .field("acts_outside", &self.effect.is_some())
            .finish()
    }
}

/// A lease as its engine is shown it again.
pub struct Lease {
    /// The path that it was asked for at, relative to the mount.
    pub path: String,
    /// What the engine said that it must know.
    pub private: Bytes,
    /// When it was made.
    pub issued_ms: u64,
    /// When it ends: for a renewal, the new end.
    pub expires_ms: u64,
    /// The cluster's time.
    pub now_ms: u64,
    /// Where it was made.
    pub mount: Arc<MountView>,
}

/// What a lease stands for in another system. Operators see it while its revocation is pending.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Credential {
    /// The name by which that system knows it, such as a username. **It is logged**, so it must
    /// contain no secret.
    pub name: String,
    /// The connection through which it is revoked; empty if the mount has only one. Each connection
    /// has its own queue and backoff.
    pub connection: String,
}

impl Credential {
    /// A credential of a mount that has one connection.
    pub fn named(name: impl Into<String>) -> Self {
        Self { name: name.into(), connection: String::new() }
    }

    /// Sets the connection.
    #[must_use]
    pub fn with_connection(self, connection: impl Into<String>) -> Self {
        Self { connection: connection.into(), ..self }
    }
}

impl Context<'_> {
    /// Call this before deleting the settings of a [`Credential::connection`].
    ///
    /// # Errors
    /// `InvalidRequest` while leases need the connection for their revocation.
    pub async fn release_connection(&mut self, connection: &str) -> Result<(), EngineError> {
        self.backend.host().release_connection(connection).await
    }
}
