//! What an engine is.

use std::borrow::Cow;
use std::collections::BTreeMap;

use futures::future::{BoxFuture, FutureExt, ready};

use crate::{
    BodyFields, Context, EngineError, ErrorCode, IssuedLogin, Lease, MountOptions, Operation,
    Renewal, Request, Response, Router, Storage, TokenFields,
};

/// Whether an operation may run on any node or only on the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Writes nothing: runs on the node that was asked.
    Read,
    /// May write: runs on the leader.
    Write,
}

/// Rows that one [`Engine::sweep`] looks at.
pub const SWEEP_ROWS_MAX: usize = 128;

/// Where mounts of an engine stand.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// A secrets engine, mounted at any path of its own.
    Secret,
    /// An auth method, mounted below `auth/`.
    Auth,
}

/// One row of an engine's path table: what help, OpenAPI, policy and metrics are made of.
#[derive(Debug, Clone, Copy)]
pub struct Route {
    /// The pattern: `data/*path`, `config`. `*name` takes the rest, `:name` one segment.
    pub pattern: &'static str,
    /// Which operations exist there.
    pub operations: &'static [Operation],
    /// One sentence for a reader.
    pub help: &'static str,
    /// Served without a token: a login. The engine itself decides whom it lets in.
    pub public: bool,
    /// Needs the `sudo` capability beside the operation's own.
    pub sudo: bool,
    /// Whether a write may make what is not there yet; see [`Engine::exists`].
    pub creates: bool,
    /// Whether writes to one path touch rows of their own, as logins and lending do: they need not take
    /// turns. Without it a path lends one lease at a time.
    pub apart: bool,
    /// What the bodies of its writes may hold.
    pub bodies: &'static [BodyFields],
}

impl Route {
    /// A route for callers with a token whose policies allow it.
    #[must_use]
    pub const fn new(
        pattern: &'static str,
        operations: &'static [Operation],
        help: &'static str,
    ) -> Self {
        let (public, sudo, creates, apart, bodies) = (false, false, false, false, &[]);
        Self { pattern, operations, help, public, sudo, creates, apart, bodies }
    }

    /// The same, served without a token.
    #[must_use]
    pub const fn public(self) -> Self {
        Self { public: true, ..self }
    }

    /// The same, whose writes need not wait for each other.
    #[must_use]
    pub const fn apart(self) -> Self {
        Self { apart: true, ..self }
    }

    /// The same, for callers with `sudo` alone.
    #[must_use]
    pub const fn sudo(self) -> Self {
        Self { sudo: true, ..self }
    }

    /// The same, whose writes need `create` where nothing is there yet.
    #[must_use]
    pub const fn creates(self) -> Self {
        Self { creates: true, ..self }
    }

    /// The same, with what its handler reads from bodies.
    #[must_use]
    pub const fn takes(self, bodies: &'static [BodyFields]) -> Self {
        Self { bodies, ..self }
    }
}

/// A secrets engine or an auth method. One value serves every mount of its type; what differs
/// between mounts stands in storage and in the mount's options.
pub trait Engine: Send + Sync + 'static {
    /// The type's name as it stands in a mount table: `kv`.
    fn kind(&self) -> &'static str;

    /// The feature level that introduced the type. It cannot be mounted until every member of the
    /// cluster has that level.
    fn feature_level(&self) -> u32 {
        0
    }

    /// An earlier name of the type, under which it can still be enabled.
    fn former_kind(&self) -> Option<&'static str> {
        None
    }

    /// The values of the mount option `version`, oldest first; empty if the engine has no versions.
    /// The first is the default, and a mount can be upgraded to the last. Enabling the type `KIND-vN`
    /// selects version N.
    fn versions(&self) -> &'static [&'static str] {
        &[]
    }

    /// Whether a mount with these options serves the API of KV version 2, which typed calls use.
    fn serves_versioned_secrets(&self, _options: &MountOptions) -> bool {
        false
    }

    /// Where it is mounted.
    fn class(&self) -> Class {
        Class::Secret
    }

    /// The route table of a storage-only engine, for a mount with these options. It provides the
    /// defaults of [`routes`](Self::routes), [`access`](Self::access), [`exists`](Self::exists) and
    /// [`handle`](Self::handle). Its handlers get a [`Context::storage_only`].
    fn router(&self, _options: &MountOptions) -> Option<&Router> {
        None
    }

    /// Every path the engine serves on a mount with these options.
    fn routes(&self, options: &MountOptions) -> &'static [Route] {
        self.router(options).map_or(&[], |router| router.routes(options))
    }

    /// Where this request must run. Decided from operation, path and the mount's options alone. An engine
    /// that says nothing may write at any of them.
    fn access(&self, options: &MountOptions, operation: Operation, path: &str) -> Access {
        self.router(options).map_or(Access::Write, |router| router.access(options, operation, path))
    }

    /// Whether what a write names is there already: then it needs the `update` capability, else
    /// `create`. Asked before the caller is known to hold either, of a request that says of the
    /// caller no more than its token's id; must only read.
    ///
    /// # Errors
    /// As a read.
    fn exists(&self, request: &Request, storage: &mut dyn Storage) -> Result<bool, EngineError> {
        self.router(&request.mount.options)
            .map_or(Ok(true), |router| router.exists(request, storage))
    }

    /// Whom a login claims to be, as it was sent: its failures are counted under that name, whether
    /// anybody has it or not. A login that is refused for its secret, its user or the caller's
    /// address fails with `PermissionDenied`, and only after the same work as any other; the core
    /// chooses the words, and counts. `None` for every other request, and where the method has no
    /// names. Asked before the body is there, too: a name that stands in the path is found then.
    fn login_name<'a>(&self, _request: &'a Request) -> Option<Cow<'a, str>> {
        None
    }

    /// Whether [`Engine::login_name`] ever names anybody: else settings about lock-out change nothing.
    fn has_login_names(&self) -> bool {
        false
    }

    /// What the user or role that a login was granted for says of its tokens now; `metadata` is that login's.
    /// `None` where it is gone: its tokens live to their end and are not renewed. Asked at each use of such a
    /// token, so it reads one row and writes none.
    ///
    /// # Errors
    /// As a read.
    fn token_fields(
        &self,
        _metadata: &BTreeMap<String, String>,
        _storage: &mut dyn Storage,
    ) -> Result<Option<TokenFields>, EngineError> {
        Ok(None)
    }

    /// Takes away rows that nobody needs any more: what ended by itself, or hung on what was deleted.
    /// The leader asks for every mount between requests, so it finds out cheaply whether there is
    /// any, and takes at most [`SWEEP_ROWS_MAX`] at a time.
    ///
    /// # Errors
    /// As a write; the next time it is asked again.
    fn sweep(&self, _now_ms: u64, _storage: &mut dyn Storage) -> Result<(), EngineError> {
        Ok(())
    }

    /// Takes over what the mount kept before its version changed, at most `names` of it: whether that was
    /// all. Asked again and again, by whoever leads, in an entry of its own each time; until then the
    /// mount serves nothing. With 0 `names` it only tells whether anything is there. `unique` is random.
    ///
    /// # Errors
    /// As a write; the next time it is asked again.
    fn upgrade(
        &self,
        _unique: &[u8; 16],
        _now_ms: u64,
        _names: usize,
        _storage: &mut dyn Storage,
    ) -> Result<bool, EngineError> {
        Ok(true)
    }

    /// Serves one request. What was written through `storage` is committed only if this returns
    /// `Ok`; the core runs it again from the start where the commit lost a race.
    ///
    /// # Errors
    /// Whatever the caller is to be told.
    fn handle<'a>(
        &'a self,
        request: &'a Request,
        storage: &'a mut dyn Storage,
    ) -> BoxFuture<'a, Result<Response, EngineError>> {
        if let Some(router) = self.router(&request.mount.options) {
            return router.serve(Context::storage_only(request, storage, None));
        }
        let error = EngineError::new(ErrorCode::UnsupportedOperation, "unsupported operation");
        ready(Err(error)).boxed()
    }

    /// Serves one request. The core calls this; an engine that needs only storage may implement
    /// [`Engine::handle`] instead.
    fn serve<'a>(&'a self, cx: Context<'a>) -> BoxFuture<'a, Result<Response, EngineError>> {
        self.handle(cx.request, cx.into_storage())
    }

    /// Whether its handlers use nothing but storage. Only then may the leader start a write before it
    /// has confirmed its leadership, and repeat the work if that write commits nothing.
    fn is_storage_only(&self) -> bool {
        true
    }

    /// The path with its names in lower case, if the engine ignores their case; also if that changes
    /// nothing. Policies are checked against the result.
    fn fold_case(&self, _path: &str) -> Option<String> {
        None
    }

    /// The path as the engine's handlers get it. An engine that has stored names with capitals
    /// overrides this to find them. It is called before the policy check and must only read.
    ///
    /// # Errors
    /// As a read.
    fn stored_path(
        &self,
        path: &str,
        _storage: &mut dyn Storage,
    ) -> Result<Option<String>, EngineError> {
        Ok(self.fold_case(path))
    }

    /// The role that a login names in its body, for rate quotas with a `role`. Must only read.
    fn login_role(&self, _request: &Request, _storage: &mut dyn Storage) -> Option<String> {
        None
    }

    /// The OpenAPI schema of the `data` that a route returns.
    fn response_schema(&self, _pattern: &str, _operation: Operation) -> Option<serde_json::Value> {
        None
    }

    /// How the mount's secrets take part in transactions; `None` if they cannot.
    fn transactional(&self, _options: &MountOptions) -> Option<&'static dyn crate::Transactional> {
        None
    }

    /// Whether the GET route of `path` also serves HEAD.
    fn serves_head(&self, _path: &str) -> bool {
        false
    }

    /// Checks a login again before its token is renewed; an error refuses the renewal. If it returns
    /// `None`, [`Engine::token_fields`] decides.
    fn renew_login<'a>(
        &'a self,
        _cx: Context<'a>,
        _login: &'a IssuedLogin,
    ) -> Option<BoxFuture<'a, Result<Renewal, EngineError>>> {
        None
    }

    /// Runs the job named by the request's path. See [`Context::schedule`].
    fn run_job<'a>(&'a self, _cx: Context<'a>) -> BoxFuture<'a, Result<(), EngineError>> {
        ready(Ok(())).boxed()
    }

    /// Whether the job changes no external system, so that it runs while the cluster is paused.
    fn is_local_job(&self, _job: &str) -> bool {
        false
    }

    /// Reports the changes that restoring an earlier backup would undo. Must only read.
    ///
    /// # Errors
    /// As a read.
    fn undone(
        &self,
        _storage: &mut dyn Storage,
        _undone: &mut crate::Undone,
    ) -> Result<(), EngineError> {
        Ok(())
    }

    /// [`Engine::renew`] with a context. The core calls this.
    fn renew_lease<'a>(
        &'a self,
        cx: Context<'a>,
        lease: &'a Lease,
    ) -> BoxFuture<'a, Result<(), EngineError>> {
        self.renew(lease, cx.into_storage())
    }

    /// [`Engine::revoke`] with a context. The core calls this.
    fn revoke_lease<'a>(
        &'a self,
        cx: Context<'a>,
        lease: &'a Lease,
    ) -> BoxFuture<'a, Result<(), EngineError>> {
        self.revoke(lease, cx.into_storage())
    }

    /// Whether what its leases stand for lies outside its rows, so that taking it back may wait or
    /// fail. Where it does not, [`Engine::revoke`] must wait for nothing.
    fn lends_outside(&self) -> bool {
        false
    }

    /// Whether revocation changes no external system, so that it runs while the cluster is paused.
    fn revokes_locally(&self) -> bool {
        !self.lends_outside()
    }

    /// The credential that revoking this lease removes; `None` if there is nothing to remove.
    fn credential(&self, _lease: &Lease) -> Option<crate::Credential> {
        None
    }

    /// Whether `path` holds settings that revocation needs. Operators can read and write them through
    /// `sys/leases/repair` after the mount was disabled.
    fn is_repairable(&self, _path: &str) -> bool {
        false
    }

    /// Prolongs what a lease stands for, where that has an end of its own. The core has checked that
    /// the lease lives and may live until [`Lease::expires_ms`]; it does so once this returns `Ok`.
    ///
    /// # Errors
    /// Whatever the caller is to be told; the lease then stays as it is.
    fn renew<'a>(
        &'a self,
        _lease: &'a Lease,
        _storage: &'a mut dyn Storage,
    ) -> BoxFuture<'a, Result<(), EngineError>> {
        ready(Ok(())).boxed()
    }

    /// Takes back what a lease stands for. It runs again after every failure and after a crash, so
    /// what is gone already is a success, and so is what never came to be.
    ///
    /// # Errors
    /// Whatever an operator is to read beside the lease until it works.
    fn revoke<'a>(
        &'a self,
        _lease: &'a Lease,
        _storage: &'a mut dyn Storage,
    ) -> BoxFuture<'a, Result<(), EngineError>> {
        ready(Ok(())).boxed()
    }
}
