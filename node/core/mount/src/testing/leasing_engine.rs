//! An engine that only issues leases, for tests of the lease lifecycle.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use serde_json::json;

use crate::{
    Access, Engine, EngineError, Lease, MountOptions, NewLease, Operation, Request, Response,
    Route, Storage,
};

/// The external system in which a [`LeasingEngine`] creates its keys.
pub trait ExternalSystem: Send + Sync + 'static {
    /// Creates a key.
    fn take(self: Arc<Self>, key: String) -> BoxFuture<'static, Result<(), EngineError>>;

    /// Revokes a key, if it exists.
    fn give_back<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), EngineError>>;
}

/// Issues leased keys. `keys/<ttl>` and `keys/<ttl>/<max>` issue a renewable key, with times in
/// seconds. `fixed/…` issues one that cannot be renewed.
pub struct LeasingEngine {
    /// The engine's type name, which [`Engine::kind`] returns.
    pub kind: &'static str,
    /// Where the keys are created. If `None`, they are rows of the mount.
    pub outside: Option<Arc<dyn ExternalSystem>>,
}

impl Engine for LeasingEngine {
    fn kind(&self) -> &'static str {
        self.kind
    }

    fn routes(&self, _: &MountOptions) -> &'static [Route] {
        &[]
    }

    fn access(&self, _: &MountOptions, _: Operation, _: &str) -> Access {
        Access::Write
    }

    fn lends_outside(&self) -> bool {
        self.outside.is_some()
    }

    fn handle<'a>(
        &'a self,
        request: &'a Request,
        storage: &'a mut dyn Storage,
    ) -> BoxFuture<'a, Result<Response, EngineError>> {
        let mut parts = request.path.split('/');
        let renewable = parts.next() == Some("keys");
        let mut ms = || parts.next().and_then(|part| part.parse().ok()).unwrap_or(0) * 1000;
        let (ttl_ms, max_ttl_ms) = (ms(), ms());
        let key: String = request.unique.iter().map(|byte| format!("{byte:02x}")).collect();
        let private = Bytes::from(key.clone());
        let lease = NewLease { ttl_ms, max_ttl_ms, renewable, private, ..NewLease::default() };
        async move {
            let response = Response::json(&json!({ "key": key }))?;
            let Some(outside) = &self.outside else {
                storage.put(&row(&key), Bytes::new())?;
                return Ok(response.with_lease(lease));
            };
            Ok(response.with_lease(lease.after(CREATE_TIME_MAX, outside.clone().take(key))))
        }
        .boxed()
    }

    fn revoke<'a>(
        &'a self,
        lease: &'a Lease,
        storage: &'a mut dyn Storage,
    ) -> BoxFuture<'a, Result<(), EngineError>> {
        async move {
            assert!(lease.path.starts_with("keys/") || lease.path.starts_with("fixed/"));
            let key = std::str::from_utf8(&lease.private).expect("a key is hexadecimal");
            match &self.outside {
                Some(outside) => outside.give_back(key).await,
                None => Ok(storage.delete(&row(key))?),
            }
        }
        .boxed()
    }
}

fn row(key: &str) -> String {
    format!("keys/{key}")
}

/// The time limit for creating a key.
const CREATE_TIME_MAX: Duration = Duration::from_secs(1);
