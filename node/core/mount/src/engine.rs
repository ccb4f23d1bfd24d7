//! The trait through which the core calls an engine, and the description of its routes.

use std::borrow::Cow;
use std::collections::BTreeMap;

use futures::future::{BoxFuture, FutureExt, ready};
use schemars::JsonSchema;

use crate::effects::Effects;
use crate::internal::{Coverage, Facts, SetBack};
use crate::stored_secrets::StoredSecrets;
use crate::{
    BodyFields, Context, EngineError, ErrorCode, IssuedLogin, Lease, MountOptions, Operation,
    Purpose, Renewal, Request, Response, Router, Storage, TokenFields,
};

/// Whether an operation may run on any node or only on the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Writes nothing, and runs on the node that received the request.
    Read,
    /// May write, and runs on the leader.
    Write,
}

/// The most rows that one [`Engine::sweep`] may examine.
pub const SWEEP_ROWS_MAX: usize = 128;

/// Whether an engine is a secrets engine or an auth method.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// A secrets engine, mounted at any path of its own.
    Secret,
    /// An auth method, mounted below `auth/`.
    Auth,
}

/// The description of a route, used for help, OpenAPI, policy checks and metrics.
#[derive(Debug, Clone, Copy)]
pub struct Route {
    /// The pattern: `data/*path`, `config`. `*name` takes the rest, `:name` one segment.
    pub pattern: &'static str,
    /// The operations that it serves.
    pub operations: &'static [Operation],
    /// The help text: one sentence.
    pub help: &'static str,
    /// Whether it is served without a token, as a login is. The engine then authenticates the
    /// caller.
    pub public: bool,
    /// Whether it requires the `sudo` capability in addition to the operation's own.
    pub sudo: bool,
    /// Whether a write can create the resource; see [`Engine::exists`].
    pub creates: bool,
    /// Whether writes to one path may run concurrently, because each writes its own rows, as logins
    /// and leases do. Otherwise they run one at a time.
    pub apart: bool,
    /// The fields of its request body, or for a read its query parameters. An unknown parameter
    /// causes a warning, and so does an unknown field if any are declared.
    pub bodies: &'static [BodyFields],
}

impl Route {
    /// A route that requires a token whose policies allow the request.
    #[must_use]
    pub const fn new(
        pattern: &'static str,
        operations: &'static [Operation],
        help: &'static str,
    ) -> Self {
        let (public, sudo, creates, apart, bodies) = (false, false, false, false, &[]);
        Self { pattern, operations, help, public, sudo, creates, apart, bodies }
    }

    /// Serves it without a token.
    #[must_use]
    pub const fn public(self) -> Self {
        Self { public: true, ..self }
    }

    /// Lets writes to one path run concurrently.
    #[must_use]
    pub const fn concurrent(self) -> Self {
        Self { apart: true, ..self }
    }

    /// Requires the `sudo` capability.
    #[must_use]
    pub const fn sudo(self) -> Self {
        Self { sudo: true, ..self }
    }

    /// Requires `create` instead of `update` for a write to a resource that does not exist.
    #[must_use]
    pub const fn creates(self) -> Self {
        Self { creates: true, ..self }
    }

    /// Declares the type of the request body.
    #[must_use]
    pub const fn body<T: JsonSchema>(self) -> Self {
        self.takes(const { &[BodyFields::schema::<T>()] })
    }

    /// Sets the fields of a request body that several types parse.
    #[must_use]
    pub const fn takes(self, bodies: &'static [BodyFields]) -> Self {
        Self { bodies, ..self }
    }
}

/// A secrets engine or an auth method. One value serves every mount of its type, so a mount's state
/// is in its storage and its options.
pub trait Engine: Send + Sync + 'static {
    /// The type's name in the mount table, such as `kv`.
    fn kind(&self) -> &'static str;

    /// What it does about each feature that spans engines. Every built-in engine has an answer; the
    /// method has a default only because engines of earlier releases must compile.
    #[doc(hidden)]
    fn coverage(&self) -> Option<Coverage> {
        own_router(self)?.coverage()
    }

    /// The parts of Vault's API that it has.
    #[doc(hidden)]
    fn facts(&self) -> Facts {
        own_router(self).map(Router::facts).unwrap_or_default()
    }

    /// The cluster feature level (the version of the data formats) that introduced this type. It
    /// cannot be mounted until every member supports that level.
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

    /// Whether a mount with these options serves the KV version 2 API, which the gRPC KV service
    /// requires.
    fn serves_versioned_secrets(&self, _options: &MountOptions) -> bool {
        false
    }

    /// When the oldest value in a secret was first written, which can precede the secret's last
    /// write. It is 0 if that time is unknown, and `None` if the engine has no record. Must only read.
    ///
    /// # Errors
    /// As a read.
    fn oldest_value_ms(
        &self,
        _options: &MountOptions,
        _name: &str,
        _storage: &mut dyn Storage,
    ) -> Result<Option<u64>, EngineError> {
        Ok(None)
    }

    /// A walk over the secrets that users have stored, if the engine has any.
    fn stored_secrets(&self, _now_ms: u64) -> Option<Box<dyn StoredSecrets>> {
        None
    }

    /// Whether it is a secrets engine or an auth method.
    fn class(&self) -> Class {
        Class::Secret
    }

    /// The route table of a storage-only engine, for a mount with these options. It provides the
    /// defaults of [`routes`](Self::routes), [`handle`](Self::handle) and the hooks. Its handlers
    /// get a [`Context::storage_only`]. A hook without a mount uses the table for no options.
    fn router(&self, _options: &MountOptions) -> Option<&Router> {
        None
    }

    /// Every path the engine serves on a mount with these options.
    fn routes(&self, options: &MountOptions) -> &'static [Route] {
        self.router(options).map_or(&[], |router| router.routes(options))
    }

    /// Which nodes can serve a request. By default, an engine without a router runs on the leader.
    fn access(&self, options: &MountOptions, operation: Operation, path: &str) -> Access {
        self.router(options).map_or(Access::Write, |router| router.access(options, operation, path))
    }

    /// What a request is for, if its route overrides [`Purpose::of`].
    fn purpose(&self, options: &MountOptions, operation: Operation, path: &str) -> Option<Purpose> {
        self.router(options)?.purpose(options, operation, path)
    }

    /// The declaration of the route with this operation and pattern. A route without one gets
    /// [`Effects::unknown`].
    fn effects(
        &self,
        options: &MountOptions,
        operation: Operation,
        pattern: &str,
    ) -> Option<&Effects> {
        self.router(options)?.effects(options, operation, pattern)
    }

    /// Whether the target of a write exists. If so, the write requires the `update` capability, and
    /// otherwise `create`. Must only read.
    ///
    /// It is called before the policy check. Of the request's caller, only the token ID is set.
    ///
    /// # Errors
    /// As a read.
    fn exists(&self, request: &Request, storage: &mut dyn Storage) -> Result<bool, EngineError> {
        self.router(&request.mount.options)
            .map_or(Ok(true), |router| router.exists(request, storage))
    }

    /// The username that a login claims, as it was sent. The core counts failed logins under this
    /// name, whether or not the user exists. `None` for other requests, and if the method has no
    /// usernames.
    ///
    /// A login with a wrong secret, user or source address must fail with `PermissionDenied`, after
    /// the same amount of work in each case. The core chooses the message.
    ///
    /// It is also called before the body has arrived, and must then return a name that is in the
    /// path.
    fn login_name<'a>(&self, _request: &'a Request) -> Option<Cow<'a, str>> {
        None
    }

    /// Whether [`Engine::login_name`] can return a name. If not, lockout settings have no effect.
    fn has_login_names(&self) -> bool {
        false
    }

    /// The current token settings of the user or role of the login that had this `metadata`. If it
    /// returns `None`, the user or role was deleted: its tokens stay valid until they expire, but
    /// cannot be renewed.
    ///
    /// It is called at each use of such a token, so it should read one row, and must not write.
    ///
    /// # Errors
    /// As a read.
    fn token_fields(
        &self,
        metadata: &BTreeMap<String, String>,
        storage: &mut dyn Storage,
    ) -> Result<Option<TokenFields>, EngineError> {
        own_router(self).map_or(Ok(None), |router| router.token_fields(metadata, storage))
    }

    /// Deletes expired and orphaned rows, at most [`SWEEP_ROWS_MAX`] at a time. The leader calls it
    /// for every mount in the background, so it must be cheap when there is nothing to delete.
    /// `now_ms` is the [time for erasing](Storage::erasure_ms).
    ///
    /// # Errors
    /// As a write. The next sweep tries again.
    fn sweep(&self, _now_ms: u64, _storage: &mut dyn Storage) -> Result<(), EngineError> {
        Ok(())
    }

    /// The directory whose rows have cluster times that [`Self::set_back`] corrects, at any depth.
    #[doc(hidden)]
    fn dated_rows(&self) -> Option<&'static str> {
        None
    }

    /// Corrects the row `name` below [`Self::dated_rows`], if it was written under the wrong time.
    ///
    /// # Errors
    /// As a write. The core tries again.
    #[doc(hidden)]
    fn set_back(
        &self,
        _step: SetBack,
        _name: &str,
        _storage: &mut dyn Storage,
    ) -> Result<(), EngineError> {
        Ok(())
    }

    /// Migrates at most `names` secrets from the mount's previous version, and returns whether the
    /// migration is complete. If `names` is 0, it only checks that. `unique` is random.
    ///
    /// The leader calls it repeatedly, with one log entry for each call. The mount serves no
    /// requests until it is complete.
    ///
    /// # Errors
    /// As a write. The next call tries again.
    fn upgrade(
        &self,
        _unique: &[u8; 16],
        _now_ms: u64,
        _names: usize,
        _storage: &mut dyn Storage,
    ) -> Result<bool, EngineError> {
        Ok(true)
    }

    /// Serves one request. Writes to `storage` are committed only if it returns `Ok`. If the commit
    /// has a conflict, the core calls it again.
    ///
    /// # Errors
    /// The error for the caller.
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

    /// Whether its handlers use only storage. If so, the leader may run a write before it has
    /// confirmed its leadership with a quorum, and run it again if it commits nothing.
    fn is_storage_only(&self) -> bool {
        true
    }

    /// The path in lower case, even if it already was; `None` if the path is case-sensitive.
    /// Policies are checked against the result.
    fn fold_case(&self, _path: &str) -> Option<String> {
        None
    }

    /// The path to pass to the handlers; `None` leaves it unchanged. An engine that has stored
    /// mixed-case names overrides this to find them. It is called before the policy check and must
    /// only read.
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
    fn login_role(&self, request: &Request, storage: &mut dyn Storage) -> Option<String> {
        self.router(&request.mount.options)?.login_role(request, storage)
    }

    /// The OpenAPI schema of the `data` that a route returns.
    fn response_schema(&self, _pattern: &str, _operation: Operation) -> Option<serde_json::Value> {
        None
    }

    /// The mount's adapter for `sys/txn`; `None` if it does not support transactions.
    fn transactional(&self, _options: &MountOptions) -> Option<&'static dyn crate::Transactional> {
        None
    }

    /// The hooks for what it passes to [`Storage::keep_deleted`].
    fn trash(&self) -> Option<&'static dyn crate::trash::Trash> {
        own_router(self)?.trash()
    }

    /// Whether the GET route of `path` also serves HEAD.
    fn serves_head(&self, _path: &str) -> bool {
        false
    }

    /// Checks a login again before its token is renewed; an error refuses the renewal. If it returns
    /// `None`, [`Engine::token_fields`] decides.
    fn renew_login<'a>(
        &'a self,
        cx: Context<'a>,
        login: &'a IssuedLogin,
    ) -> Option<BoxFuture<'a, Result<Renewal, EngineError>>> {
        self.router(&cx.request.mount.options)?.renew_login(cx, login)
    }

    /// Runs the job named by the request's path. See [`Context::schedule`].
    fn run_job<'a>(&'a self, cx: Context<'a>) -> BoxFuture<'a, Result<(), EngineError>> {
        let router = self.router(&cx.request.mount.options);
        router.map_or_else(|| ready(Ok(())).boxed(), |router| router.run_job(cx))
    }

    /// The patterns of its jobs' names.
    #[doc(hidden)]
    fn job_patterns(&self) -> Vec<&'static str> {
        own_router(self).map(Router::job_patterns).unwrap_or_default()
    }

    /// Whether the job changes no external system, so that it runs while the cluster is paused.
    fn is_local_job(&self, job: &str) -> bool {
        own_router(self).is_some_and(|router| router.is_local_job(job))
    }

    /// Whether the job replaces a root credential or key that Vault needs, so that it waits during
    /// the trial period after an import.
    fn is_held_in_trial(&self, job: &str) -> bool {
        own_router(self).is_some_and(|router| router.is_held_in_trial(job))
    }

    /// The rows that hold a password of an external system: a row's path, or `DIRECTORY/:name`.
    fn password_rows(&self) -> Vec<&'static str> {
        own_router(self).map(Router::password_rows).unwrap_or_default()
    }

    /// Logs in with the password in the row that the request's path names, and changes nothing.
    /// `UnsupportedOperation` means that it cannot be tested.
    fn check_password<'a>(&'a self, cx: Context<'a>) -> BoxFuture<'a, Result<(), EngineError>> {
        let router = self.router(&cx.request.mount.options);
        router.map_or_else(|| ready(Ok(())).boxed(), |router| router.check_password(cx))
    }

    /// Reports the changes that restoring an earlier backup would undo. Must only read.
    ///
    /// # Errors
    /// As a read.
    fn undone_changes(
        &self,
        storage: &mut dyn Storage,
        changes: &mut crate::UndoneChanges,
    ) -> Result<(), EngineError> {
        own_router(self).map_or(Ok(()), |router| router.undone_changes(storage, changes))
    }

    /// Counts the valid credentials that a new [epoch](Storage::epoch) would end. Must only read.
    ///
    /// # Errors
    /// As a read.
    fn limited_use_credentials(
        &self,
        _now_ms: u64,
        _: &mut dyn Storage,
    ) -> Result<u64, EngineError> {
        Ok(0)
    }

    /// Repairs a row that a forced promotion lost; see [`repair`](crate::repair). The request's path
    /// is the row's. An external system may be changed only in a [job](Context::schedule).
    ///
    /// # Errors
    /// As a write. The row is reported, and retried.
    fn repair(
        &self,
        cx: &mut Context<'_>,
        lost: &mut crate::repair::LostRow<'_>,
    ) -> Result<(), EngineError> {
        self.router(&cx.request.mount.options).map_or(Ok(()), |router| router.repair(cx, lost))
    }

    /// [`Engine::renew`] with a context. The core calls this.
    fn renew_lease<'a>(
        &'a self,
        cx: Context<'a>,
        lease: &'a Lease,
    ) -> BoxFuture<'a, Result<(), EngineError>> {
        match self.router(&cx.request.mount.options).filter(|router| router.renews_leases()) {
            Some(router) => router.renew_lease(cx, lease),
            None => self.renew(lease, cx.into_storage()),
        }
    }

    /// [`Engine::revoke`] with a context. The core calls this.
    fn revoke_lease<'a>(
        &'a self,
        cx: Context<'a>,
        lease: &'a Lease,
    ) -> BoxFuture<'a, Result<(), EngineError>> {
        match self.router(&cx.request.mount.options).filter(|router| router.lends_outside()) {
            Some(router) => router.revoke_lease(cx, lease),
            None => self.revoke(lease, cx.into_storage()),
        }
    }

    /// Whether its leases cover credentials in an external system, so that revocation can block or
    /// fail. If not, [`Engine::revoke`] must complete without waiting.
    fn lends_outside(&self) -> bool {
        own_router(self).is_some_and(Router::lends_outside)
    }

    /// Whether revocation changes no external system, so that it runs while the cluster is paused.
    fn revokes_locally(&self) -> bool {
        let router = own_router(self).filter(|router| router.lends_outside());
        router.map_or(!self.lends_outside(), Router::revokes_locally)
    }

    /// The credential that revoking this lease removes; `None` if there is nothing to remove.
    fn credential(&self, lease: &Lease) -> Option<crate::Credential> {
        own_router(self)?.credential(lease)
    }

    /// What revoking this lease reads. After a forced promotion, the core uses it to revoke a lease
    /// whose mount or connection was lost. Must only read.
    ///
    /// # Errors
    /// As a read.
    fn revocation_inputs(
        &self,
        lease: &Lease,
        storage: &mut dyn Storage,
    ) -> Result<crate::RevocationInputs, EngineError> {
        let inputs = own_router(self).map(|router| router.revocation_inputs(lease, storage));
        Ok(inputs.transpose()?.unwrap_or_default())
    }

    /// Whether `path` holds settings that revocation needs. Operators can read and write them through
    /// `sys/leases/repair` after the mount was disabled.
    fn is_repairable(&self, path: &str) -> bool {
        own_router(self).is_some_and(|router| router.is_repairable(path))
    }

    /// Extends a leased credential that has an expiry time of its own. The core has checked that
    /// the lease is valid and may last until [`Lease::expires_ms`], and extends it if this returns
    /// `Ok`.
    ///
    /// # Errors
    /// The error for the caller. The lease is then unchanged.
    fn renew<'a>(
        &'a self,
        _lease: &'a Lease,
        _storage: &'a mut dyn Storage,
    ) -> BoxFuture<'a, Result<(), EngineError>> {
        ready(Ok(())).boxed()
    }

    /// Revokes a leased credential. It is called again after a failure or a crash, so it must
    /// succeed if the credential is already gone or was never created.
    ///
    /// # Errors
    /// The error that operators see with the lease until revocation succeeds.
    fn revoke<'a>(
        &'a self,
        _lease: &'a Lease,
        _storage: &'a mut dyn Storage,
    ) -> BoxFuture<'a, Result<(), EngineError>> {
        ready(Ok(())).boxed()
    }
}

/// The router that provides the hooks which get no mount.
fn own_router<E: Engine + ?Sized>(engine: &E) -> Option<&Router> {
    engine.router(&MountOptions::new())
}
