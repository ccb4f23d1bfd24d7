//! Leases on the credentials that engines issue.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};

use crate::{Context, EngineError, MountView};

/// An action in an external system, such as creating a database user.
pub struct Effect {
    /// The time limit. If it is exceeded, the action is cancelled and counts as failed.
    pub limit: Duration,
    /// The action.
    pub run: BoxFuture<'static, Result<(), EngineError>>,
}

/// The maximum size of [`NewLease::private`].
pub const LEASE_PRIVATE_BYTES_MAX: usize = 4096;

/// The maximum time limit of an [`Effect`]. It is below the default time limit of a request.
pub const EFFECT_LIMIT_MAX: Duration = Duration::from_secs(85);

/// A lease on the credential in a response. The core stores it. When it expires or is revoked,
/// alone or with the caller's token, the core calls the engine to revoke the credential.
#[derive(Default)]
pub struct NewLease {
    /// The initial TTL; 0 means the mount's default.
    pub ttl_ms: u64,
    /// The maximum lifetime, including renewals; 0 means the mount's maximum.
    pub max_ttl_ms: u64,
    /// Whether it can be renewed.
    pub renewable: bool,
    /// Data for renewal and revocation, such as the database username. Only the engine sees it.
    pub private: Bytes,
    /// The action that creates the credential; set by [`NewLease::after`].
    pub effect: Option<Effect>,
}

impl NewLease {
    /// Attaches the action that creates the credential in an external system.
    ///
    /// The core first commits the lease with a short TTL, as a record of intent. It then runs
    /// `effect` once, gives the lease its full TTL, and responds. If the node crashes in between,
    /// the lease expires and [`Engine::revoke`](crate::Engine::revoke) removes whatever `effect`
    /// created. So `private` must identify the credential before it exists.
    ///
    /// `limit` is the action's time limit, capped at [`EFFECT_LIMIT_MAX`]. A shorter limit means
    /// earlier revocation after a crash.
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

/// Omits the private data.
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

/// A lease, as the renewal and revocation hooks get it.
pub struct Lease {
    /// The path of the request that created it, relative to the mount.
    pub path: String,
    /// Its [`NewLease::private`].
    pub private: Bytes,
    /// When it was issued.
    pub issued_ms: u64,
    /// When it expires. In a renewal, this is the new expiry time.
    pub expires_ms: u64,
    /// The cluster time.
    pub now_ms: u64,
    /// The mount that issued it.
    pub mount: Arc<MountView>,
}

/// A leased credential in an external system. Operators see it while its revocation is pending.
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

/// What the revocation of a lease reads from its mount.
#[derive(Default)]
#[non_exhaustive]
pub struct RevocationInputs {
    /// The rows, beginning with the connection's settings.
    pub rows: Vec<String>,
    /// Identifies the external system that those settings name. It is only compared.
    pub address: String,
}

impl RevocationInputs {
    /// The connection whose settings are in `row`.
    ///
    /// # Errors
    /// The row cannot be read or decoded.
    pub fn of<M: prost::Message + Default>(
        storage: &mut dyn crate::Storage,
        row: &str,
        address: impl FnOnce(M) -> String,
    ) -> Result<Self, EngineError> {
        let address = storage.load(row)?.map(address).unwrap_or_default();
        Ok(Self { rows: vec![row.to_owned()], address })
    }
}

impl Context<'_> {
    /// Revokes the leases that need a [`Credential::connection`]. Call it before deleting that
    /// connection's settings. The revocations stay in effect even if the request fails.
    ///
    /// # Errors
    /// `InvalidRequest` if a lease cannot be revoked now.
    pub async fn release_connection(&mut self, connection: &str) -> Result<(), EngineError> {
        self.backend.host().release_connection(connection).await
    }
}
