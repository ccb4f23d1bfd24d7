//! The interface through which the kernel calls external secrets engines and auth methods.
//!
//! A plugin is not an [`Engine`](conclave_mount::Engine), because it does not run in the request's
//! transaction: each of its writes is committed at once, and its handlers cannot be repeated.

use std::sync::Arc;

use bytes::Bytes;
use conclave_barrier::NamespaceId;
use conclave_mount::{
    Caller, Client, HttpHead, LEASE_PRIVATE_BYTES_MAX, Lease, LoginDetails, Storage,
};
use futures::future::BoxFuture;

use crate::mounts::MountRecord;
use crate::request::Wrap;
use crate::tokens::TokenRecord;
use crate::{Error, Request};

/// The result of a call to a plugin.
pub type Pending<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// Runs the plugins of all mounts.
pub trait PluginMounts: Send + Sync {
    /// Checks that the plugin accepts a mount that is not stored yet. Nothing is written.
    fn verify<'a>(&'a self, namespace: NamespaceId, mount: &'a MountRecord) -> Pending<'a, ()>;

    /// The backend of a mount, even a disabled one. It is started or replaced if necessary. Call
    /// this behind a read barrier. Fails with `NoLeader` on a follower.
    fn backend(&self, namespace: NamespaceId, mount: &MountRecord)
    -> Pending<'_, Arc<dyn Backend>>;
}

/// A running plugin that serves one mount. Paths are relative to the mount.
///
/// An error that a method returns may have a [packed](crate::request::packed::pack_error) status.
pub trait Backend: Send + Sync {
    /// Whether `path` is served without a token.
    fn is_public(&self, path: &str) -> bool;

    /// Whether `path` requires the `sudo` capability.
    fn needs_sudo(&self, path: &str) -> bool;

    /// Whether a write would create its target.
    fn creates<'a>(&'a self, request: &'a PluginRequest<'a>) -> Pending<'a, bool>;

    /// The role that a login asks for, if the plugin can tell.
    fn login_role<'a>(&'a self, _request: &'a PluginRequest<'a>) -> Pending<'a, Option<String>> {
        Box::pin(async { Ok(None) })
    }

    /// Serves a request. `OutcomeUnknown` means that the plugin did not respond, or could not write.
    fn handle<'a>(&'a self, request: &'a PluginRequest<'a>) -> Pending<'a, PluginResponse>;

    /// The `data` of a help response.
    fn help<'a>(&'a self, path: &'a str) -> Pending<'a, Option<Bytes>>;

    /// Extends a leased credential. An `increment_ms` of 0 means that the client specified none.
    fn renew_lease<'a>(&'a self, lease: &'a Lease, increment_ms: u64) -> Pending<'a, Renewed>;

    /// Revokes a leased credential. `id` is empty if the lease was never stored.
    fn revoke_lease<'a>(&'a self, lease: &'a Lease, id: &'a str) -> Pending<'a, ()>;

    /// Checks a login again before its token is renewed.
    fn renew_login<'a>(
        &'a self,
        request: &'a PluginRequest<'a>,
        token: &'a TokenRecord,
    ) -> Pending<'a, Renewed>;
}

/// A request to a plugin.
#[non_exhaustive]
pub struct PluginRequest<'a> {
    /// The client's request. **Its token must not reach the plugin.**
    pub sent: &'a Request,
    /// The request's HTTP method and certificates.
    pub client: &'a Client,
    /// The mount's current settings.
    pub mount: &'a MountRecord,
    /// The path, parameters and caller, as an engine would get them.
    pub routed: conclave_mount::Request,
    /// Whether the request was authorized as a `create`.
    pub creates: bool,
}

impl<'a> PluginRequest<'a> {
    pub(crate) fn new(
        sent: &'a Request,
        client: &'a Client,
        mount: &'a MountRecord,
        path: &str,
    ) -> Self {
        let mut routed = crate::request::without_caller(sent, path);
        routed.caller = Caller { address: sent.client, ..Caller::default() };
        Self { sent, client, mount, routed, creates: false }
    }
}

/// A plugin's response.
#[derive(Default)]
#[non_exhaustive]
pub struct PluginResponse {
    /// The data, and the lease or login.
    pub response: conclave_mount::Response,
    /// The rest of the login.
    pub details: LoginDetails,
    /// Whether the login's token can be renewed.
    pub is_renewable: bool,
    /// The user whom a login claims to be, if lockout applies.
    pub login_name: Option<String>,
    /// Replaces the response if that user's credentials are wrong.
    pub refusal: Option<Error>,
    /// The wrapping that the plugin demands.
    pub wrap: Option<Wrap>,
    /// The headers of a response that is not raw.
    pub head: Option<HttpHead>,
}

/// The terms on which a plugin renews a lease or token. A duration of 0 selects the mount's.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Renewed {
    /// The TTL, unless the client has requested one.
    pub ttl_ms: u64,
    /// The maximum lifetime since the issue.
    pub max_ttl_ms: u64,
    /// A token's period; 0 if it is not periodic.
    pub period_ms: u64,
    /// A token's hard limit; 0 if it has none.
    pub explicit_max_ttl_ms: u64,
    /// Whether it can be renewed again.
    pub is_renewable: bool,
    /// Replaces the private data.
    pub private: Bytes,
    /// The group aliases of a token's entity.
    pub groups: Vec<String>,
    /// The `data` of a lease's response.
    pub data: Option<Bytes>,
    /// The warnings of a lease's response.
    pub warnings: Vec<String>,
}

/// Returns what a lease record stores for a plugin's private data, which must not start with a zero
/// byte. Large data goes into the mount's row `leases/NAME`, so that records stay small.
pub fn store_private(rows: &mut dyn Storage, name: &str, private: Bytes) -> Result<Bytes, Error> {
    if private.len() <= LEASE_PRIVATE_BYTES_MAX {
        return Ok(private);
    }
    let row = format!("leases/{name}");
    rows.put(&row, private)?;
    Ok(format!("\0{row}").into())
}

/// The inverse of [`store_private`]. It deletes the row, if there is one.
pub(crate) fn take_private(rows: &mut dyn Storage, stored: Bytes) -> Result<Bytes, Error> {
    let Some(row) = stored.strip_prefix(b"\0") else { return Ok(stored) };
    let row = String::from_utf8_lossy(row);
    let entry = rows.get(&row)?.ok_or_else(|| Error::internal("a lease's data is missing"))?;
    rows.delete(&row)?;
    Ok(entry.value)
}
