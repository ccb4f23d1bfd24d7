//! An engine as a table of routes and typed handlers.

mod api;
mod body;
mod empty_entries;
mod endpoint;
pub(crate) mod handler;
mod reply;
mod table;

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::OnceLock;

use futures::future::{BoxFuture, FutureExt, ready};
use serde_json::Value;

pub use api::{Api, EngineApi};
pub use endpoint::{Endpoint, delete, get, list, patch, post, scan};
pub use handler::{Handler, HandlerInput, LeaseHandler, RenewalHandler};
pub use reply::{IntoResponse, Json, Reply};
pub use table::RouteTable;

use crate::effects::Effects;
use crate::internal::{Coverage, Facts};
use crate::repair::LostRow;
use crate::token_fields::without_unset_extension;
use crate::trash::Trash;
use crate::{
    Access, BodyFields, Class, Context, Credential, Engine, EngineError, ErrorCode, IssuedLogin,
    Lease, MountOptions, Operation, Purpose, Request, Response, RevocationInputs, Route, Storage,
    TokenFields, UndoneChanges, names, pattern,
};
use empty_entries::EmptyEntries;
use handler::{Argument, BoxedHandler, Renewing};

type Done<'a> = BoxFuture<'a, Result<(), EngineError>>;
type LeaseHook = Box<dyn for<'a> Fn(Context<'a>, &'a Lease) -> Done<'a> + Send + Sync>;
type LoginRoleHook = fn(&Request, &mut dyn Storage) -> Option<String>;
type UndoneHook = fn(&mut dyn Storage, &mut UndoneChanges) -> Result<(), EngineError>;
type RepairHook = fn(&mut Context<'_>, &mut LostRow<'_>) -> Result<(), EngineError>;
type CaseHook = fn(&mut dyn Storage) -> Result<bool, EngineError>;
type InputsHook = fn(&Lease, &mut dyn Storage) -> Result<RevocationInputs, EngineError>;
type TokenFieldsHook =
    fn(&BTreeMap<String, String>, &mut dyn Storage) -> Result<Option<TokenFields>, EngineError>;

/// An [`Engine`] made of a route table. Dispatch, 404 and 405 responses, help and OpenAPI follow from
/// the table. The first route that matches the operation and path serves a request.
///
/// A POST *stores settings* if its pattern also has a GET, or ends in `config`. There, `null` is a
/// field's empty value, as in Vault. See [`Route::with_nulls_emptied`] and [`Endpoint::keeps_null`].
/// The router remembers the empty entries of its lists in the directory `empty-entries`.
#[must_use]
pub struct Router {
    kind: &'static str,
    class: Class,
    feature_level: u32,
    coverage: Option<Coverage>,
    facts: Facts,
    endpoints: Vec<Endpoint>,
    /// Built at first use and never freed: a program builds each engine once.
    routes: OnceLock<&'static [Route]>,
    jobs: Vec<(&'static str, BoxedHandler)>,
    local_jobs: Vec<&'static str>,
    trial_jobs: Vec<&'static str>,
    password_checks: Vec<(&'static str, BoxedHandler)>,
    undone: Vec<UndoneHook>,
    repairs: Vec<(&'static str, RepairHook)>,
    trash: Option<&'static dyn Trash>,
    renew: Option<LeaseHook>,
    revoke: Option<LeaseHook>,
    revokes_locally: bool,
    credential: fn(&Lease) -> Option<Credential>,
    revocation_inputs: InputsHook,
    repairable: &'static [&'static str],
    renew_login: Option<Box<dyn for<'a> RenewalHandler<'a>>>,
    token_fields: Option<TokenFieldsHook>,
    login_role: Option<LoginRoleHook>,
    lockout: Option<&'static str>,
    is_case_sensitive: Option<CaseHook>,
    unknown_path: fn(&str) -> EngineError,
    is_name: Option<fn(&str) -> bool>,
}

impl Router {
    /// A secrets engine of type `kind`.
    pub fn secrets(kind: &'static str) -> Self {
        Self {
            kind,
            class: Class::Secret,
            feature_level: 0,
            coverage: None,
            facts: Facts::default(),
            endpoints: Vec::new(),
            routes: OnceLock::new(),
            jobs: Vec::new(),
            local_jobs: Vec::new(),
            trial_jobs: Vec::new(),
            password_checks: Vec::new(),
            undone: Vec::new(),
            repairs: Vec::new(),
            trash: None,
            renew: None,
            revoke: None,
            revokes_locally: false,
            credential: |_| None,
            revocation_inputs: |_, _| Ok(RevocationInputs::default()),
            repairable: &[],
            renew_login: None,
            token_fields: None,
            login_role: None,
            lockout: None,
            is_case_sensitive: None,
            unknown_path: |_| EngineError::new(ErrorCode::NotFound, "unsupported path"),
            is_name: None,
        }
    }

    /// An auth method of type `kind`.
    pub fn auth(kind: &'static str) -> Self {
        Self { class: Class::Auth, ..Self::secrets(kind) }
    }

    /// Prevents mounting this type until every member supports `feature_level`. See
    /// [`Engine::feature_level`].
    pub fn since_level(self, feature_level: u32) -> Self {
        Self { feature_level, ..self }
    }

    /// Sets what the engine does about each feature that spans engines.
    #[doc(hidden)]
    pub fn covering(self, coverage: Coverage) -> Self {
        Self { coverage: Some(coverage), ..self }
    }

    /// Sets the parts of Vault's API that the engine has.
    #[doc(hidden)]
    pub fn with_facts(self, facts: Facts) -> Self {
        Self { facts, ..self }
    }

    /// Adds routes.
    pub fn serving(mut self, endpoints: impl IntoIterator<Item = Endpoint>) -> Self {
        self.endpoints.extend(endpoints);
        self
    }

    /// Runs the jobs whose names match `pattern`, such as `rotate/:name`. See [`Context::schedule`].
    pub fn job(mut self, pattern: &'static str, run: impl for<'a> Handler<'a, (), ()>) -> Self {
        self.jobs.push((pattern, handler::boxed(run)));
        self
    }

    /// [`Router::job`] for a job that changes no external system. See [`Engine::is_local_job`].
    pub fn local_job(
        mut self,
        pattern: &'static str,
        run: impl for<'a> Handler<'a, (), ()>,
    ) -> Self {
        self.local_jobs.push(pattern);
        self.job(pattern, run)
    }

    /// Marks the jobs that match `pattern`. See [`Engine::is_held_in_trial`].
    pub fn held_in_trial(mut self, pattern: &'static str) -> Self {
        self.trial_jobs.push(pattern);
        self
    }

    /// Tests the passwords in the rows that match `pattern`. See [`Engine::check_password`].
    pub fn with_password_check(
        mut self,
        pattern: &'static str,
        check: impl for<'a> Handler<'a, (), ()>,
    ) -> Self {
        self.password_checks.push((pattern, handler::boxed(check)));
        self
    }

    /// Adds a hook that reports what a restore would undo. See [`Engine::undone_changes`].
    pub fn with_undone_changes(mut self, hook: UndoneHook) -> Self {
        self.undone.push(hook);
        self
    }

    /// Adds a hook for the lost rows that match `pattern`. See [`Engine::repair`].
    pub fn repairs(mut self, pattern: &'static str, hook: RepairHook) -> Self {
        self.repairs.push((pattern, hook));
        self
    }

    /// Makes deletions restorable. See [`Engine::trash`].
    pub fn with_trash(self, trash: &'static dyn Trash) -> Self {
        Self { trash: Some(trash), ..self }
    }

    /// Sets the lease renewal hook. See [`Engine::renew`].
    pub fn on_renew(self, hook: impl for<'a> LeaseHandler<'a>) -> Self {
        Self { renew: Some(Box::new(move |cx, lease| hook.call(cx, lease))), ..self }
    }

    /// Sets the lease revocation hook. See [`Engine::revoke`].
    pub fn on_revoke(self, hook: impl for<'a> LeaseHandler<'a>) -> Self {
        Self { revoke: Some(Box::new(move |cx, lease| hook.call(cx, lease))), ..self }
    }

    /// [`Router::on_revoke`] for a hook that changes no external system. See
    /// [`Engine::revokes_locally`].
    pub fn on_local_revoke(self, hook: impl for<'a> LeaseHandler<'a>) -> Self {
        Self { revokes_locally: true, ..self.on_revoke(hook) }
    }

    /// Sets the function that returns a leased credential's external name and connection. See
    /// [`Engine::credential`].
    pub fn with_credential(self, credential: fn(&Lease) -> Option<Credential>) -> Self {
        Self { credential, ..self }
    }

    /// Sets [`Engine::revocation_inputs`].
    pub fn with_revocation_inputs(self, hook: InputsHook) -> Self {
        Self { revocation_inputs: hook, ..self }
    }

    /// Lists the routes that configure revocation, which operators can still reach after the mount
    /// is disabled. See [`Engine::is_repairable`].
    pub fn repairable(self, patterns: &'static [&'static str]) -> Self {
        Self { repairable: patterns, ..self }
    }

    /// Sets an auth method's token renewal hook. See [`Engine::renew_login`].
    pub fn on_renew_login(self, hook: impl for<'a> RenewalHandler<'a>) -> Self {
        Self { renew_login: Some(Box::new(hook)), ..self }
    }

    /// Sets how an auth method finds a login's current token settings. See [`Engine::token_fields`].
    pub fn with_token_fields(self, hook: TokenFieldsHook) -> Self {
        Self { token_fields: Some(hook), ..self }
    }

    /// Sets how an auth method finds the role of a login. See [`Engine::login_role`].
    pub fn with_login_role(self, hook: LoginRoleHook) -> Self {
        Self { login_role: Some(hook), ..self }
    }

    /// Enables user lockout on a login route with a `:username` segment. See [`Engine::login_name`].
    pub fn with_lockout(self, pattern: &'static str) -> Self {
        Self { lockout: Some(pattern), ..self }
    }

    /// Disables [`Endpoint::lowercase`] on the mounts for which `hook` returns true.
    pub fn case_sensitive_if(self, hook: CaseHook) -> Self {
        Self { is_case_sensitive: Some(hook), ..self }
    }

    /// Sets the error for a path that matches no route.
    pub fn on_unknown_path(self, unknown_path: fn(&str) -> EngineError) -> Self {
        Self { unknown_path, ..self }
    }

    /// Returns 404 for a path with a name that `is_name` refuses, unless an object with that name is
    /// stored. See [`names`]. Logins are not checked.
    pub fn with_name_rule(self, is_name: fn(&str) -> bool) -> Self {
        Self { is_name: Some(is_name), ..self }
    }

    /// Applies [`Route::with_complete_fields`] to the routes so far. No handler among them may read a
    /// body that it does not declare.
    pub fn with_complete_fields(mut self) -> Self {
        for endpoint in &mut self.endpoints {
            endpoint.route = endpoint.route.with_complete_fields();
        }
        self
    }

    /// Whether a route matches `path`, with any operation.
    pub fn has_path(&self, path: &str) -> bool {
        self.endpoints.find_path(path).is_some()
    }

    pub(crate) fn renews_leases(&self) -> bool {
        self.renew.is_some()
    }

    fn check_names(&self, route: &Route, cx: &mut Context<'_>) -> Result<(), EngineError> {
        let request = cx.request;
        let is_login = route.public && request.operation == Operation::Write;
        let Some(is_name) = self.is_name.filter(|_| !is_login) else { return Ok(()) };
        let routes = self.routes(&request.mount.options);
        names::check_path((route.pattern, &request.path), is_name, routes, cx.storage())
    }

    /// The request with its nulls emptied, if it has any and the endpoint stores settings.
    fn without_nulls(&self, endpoint: &Endpoint, request: &Request) -> Option<Request> {
        let stores_settings =
            request.operation == Operation::Write && self.stores_settings(endpoint);
        let body = stores_settings.then(|| endpoint.route.with_nulls_emptied(&request.body))??;
        Some(request.with_body(body))
    }

    fn stores_settings(&self, post: &Endpoint) -> bool {
        let Route { pattern, public, .. } = post.route;
        !(public || post.keeps_null)
            && (pattern.ends_with("config")
                || self.endpoints.find_pattern(Operation::Read, pattern).is_some())
    }

    /// Whether the POST with this pattern stores settings that include a list of strings.
    fn stores_lists(&self, pattern: &str) -> bool {
        self.endpoints.find_pattern(Operation::Write, pattern).is_some_and(|post| {
            post.access == Access::Write
                && !post.route.apart
                && self.stores_settings(post)
                && post.route.bodies.iter().any(BodyFields::has_string_list)
        })
    }

    fn call<'a>(
        &'a self,
        endpoint: &'a Endpoint,
        mut cx: Context<'a>,
    ) -> BoxFuture<'a, Result<Response, EngineError>> {
        if self.stores_lists(cx.pattern) {
            return self.call_with_lists(endpoint, cx).boxed();
        }
        match self.without_nulls(endpoint, cx.request) {
            Some(request) => async move { endpoint.call(cx.for_request(&request)).await }.boxed(),
            None => endpoint.call(cx),
        }
    }

    /// Calls the handler of a pattern that [stores lists](Self::stores_lists).
    async fn call_with_lists(
        &self,
        endpoint: &Endpoint,
        mut cx: Context<'_>,
    ) -> Result<Response, EngineError> {
        let sent = cx.request;
        let emptied = self.without_nulls(endpoint, sent);
        let response = endpoint.call(cx.for_request(emptied.as_ref().unwrap_or(sent))).await?;
        match sent.operation {
            Operation::Read => {
                if let Some(entries) = EmptyEntries::load(&mut cx)? {
                    return entries.restore(response);
                }
            }
            Operation::Write => EmptyEntries::store(&mut cx, &endpoint.route)?,
            Operation::Delete => EmptyEntries::delete(&mut cx)?,
            _ => {}
        }
        Ok(response)
    }

    fn unmatched(&self, path: &str) -> EngineError {
        if self.has_path(path) {
            return EngineError::new(ErrorCode::UnsupportedOperation, "unsupported operation");
        }
        (self.unknown_path)(path)
    }
}

fn run_matching<'a>(jobs: &'a [(&'static str, BoxedHandler)], mut cx: Context<'a>) -> Done<'a> {
    let job = jobs.iter().find(|(job, _)| pattern::matches(job, &cx.request.path));
    let Some((pattern, run)) = job else {
        return ready(Err(EngineError::internal("a job has no handler"))).boxed();
    };
    cx.pattern = pattern;
    run(Argument(cx)).map(|outcome| outcome.map(drop)).boxed()
}

impl Engine for Router {
    fn kind(&self) -> &'static str {
        self.kind
    }

    fn coverage(&self) -> Option<Coverage> {
        self.coverage
    }

    fn facts(&self) -> Facts {
        self.facts
    }

    fn job_patterns(&self) -> Vec<&'static str> {
        self.jobs.iter().map(|(pattern, _)| *pattern).collect()
    }

    fn class(&self) -> Class {
        self.class
    }

    fn feature_level(&self) -> u32 {
        self.feature_level
    }

    fn routes(&self, _: &MountOptions) -> &'static [Route] {
        let describe = || self.endpoints.iter().map(Endpoint::describe).collect::<Vec<_>>();
        self.routes.get_or_init(|| describe().leak())
    }

    fn access(&self, _: &MountOptions, operation: Operation, path: &str) -> Access {
        self.endpoints.find_route(operation, path).map_or(Access::Read, |endpoint| endpoint.access)
    }

    fn purpose(&self, _: &MountOptions, operation: Operation, path: &str) -> Option<Purpose> {
        self.endpoints.find_route(operation, path)?.purpose
    }

    fn effects(&self, _: &MountOptions, operation: Operation, pattern: &str) -> Option<&Effects> {
        self.endpoints.find_pattern(operation, pattern)?.effects()
    }

    fn is_storage_only(&self) -> bool {
        false
    }

    fn fold_case(&self, path: &str) -> Option<String> {
        let mut folding = self.endpoints.iter().filter(|endpoint| endpoint.lowercase);
        let folds = folding.any(|endpoint| pattern::matches(endpoint.route.pattern, path));
        folds.then(|| path.to_lowercase())
    }

    fn stored_path(
        &self,
        path: &str,
        storage: &mut dyn Storage,
    ) -> Result<Option<String>, EngineError> {
        match (self.fold_case(path), self.is_case_sensitive) {
            (Some(_), Some(hook)) if hook(storage)? => Ok(None),
            (folded, _) => Ok(folded),
        }
    }

    fn login_name<'a>(&self, request: &'a Request) -> Option<Cow<'a, str>> {
        let login = self.lockout.filter(|login| {
            request.operation == Operation::Write && pattern::matches(login, &request.path)
        })?;
        pattern::parameter(login, &request.path, "username").map(Cow::Borrowed)
    }

    fn has_login_names(&self) -> bool {
        self.lockout.is_some()
    }

    fn response_schema(&self, pattern: &str, operation: Operation) -> Option<Value> {
        (self.endpoints.find_pattern(operation, pattern)?.response_schema)()
    }

    fn exists(&self, request: &Request, storage: &mut dyn Storage) -> Result<bool, EngineError> {
        let endpoint = self.endpoints.find_route(request.operation, &request.path);
        endpoint.map_or(Ok(true), |endpoint| endpoint.exists(request, storage))
    }

    fn token_fields(
        &self,
        metadata: &BTreeMap<String, String>,
        storage: &mut dyn Storage,
    ) -> Result<Option<TokenFields>, EngineError> {
        self.token_fields.map_or(Ok(None), |hook| hook(metadata, storage))
    }

    fn login_role(&self, request: &Request, storage: &mut dyn Storage) -> Option<String> {
        self.login_role?(request, storage)
    }

    fn serve<'a>(&'a self, mut cx: Context<'a>) -> BoxFuture<'a, Result<Response, EngineError>> {
        let Some(endpoint) = self.endpoints.find_route(cx.request.operation, &cx.request.path)
        else {
            return ready(Err(self.unmatched(&cx.request.path))).boxed();
        };
        cx.pattern = endpoint.route.pattern;
        if let Err(error) = self.check_names(&endpoint.route, &mut cx) {
            return ready(Err(error)).boxed();
        }
        if self.class == Class::Auth
            && cx.request.operation == Operation::Read
            && cx.emulates_vault()
        {
            return self
                .call(endpoint, cx)
                .map(|response| without_unset_extension(response?))
                .boxed();
        }
        self.call(endpoint, cx)
    }

    fn serves_head(&self, path: &str) -> bool {
        self.endpoints.find_route(Operation::Read, path).is_some_and(|endpoint| endpoint.head)
    }

    fn renew_login<'a>(&'a self, cx: Context<'a>, login: &'a IssuedLogin) -> Option<Renewing<'a>> {
        Some(self.renew_login.as_deref()?.call(cx, login))
    }

    fn run_job<'a>(&'a self, cx: Context<'a>) -> Done<'a> {
        run_matching(&self.jobs, cx)
    }

    fn is_held_in_trial(&self, job: &str) -> bool {
        self.trial_jobs.iter().any(|held| pattern::matches(held, job))
    }

    fn password_rows(&self) -> Vec<&'static str> {
        self.password_checks.iter().map(|(pattern, _)| *pattern).collect()
    }

    fn check_password<'a>(&'a self, cx: Context<'a>) -> Done<'a> {
        run_matching(&self.password_checks, cx)
    }

    fn is_local_job(&self, job: &str) -> bool {
        self.local_jobs.iter().any(|local| pattern::matches(local, job))
    }

    fn undone_changes(
        &self,
        storage: &mut dyn Storage,
        undone: &mut UndoneChanges,
    ) -> Result<(), EngineError> {
        self.undone.iter().try_for_each(|hook| hook(storage, undone))
    }

    fn repair(&self, cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<(), EngineError> {
        let row = lost.path;
        if row.starts_with("empty-entries/") {
            lost.ignore();
            return Ok(());
        }
        for (pattern, hook) in self.repairs.iter().filter(|it| pattern::matches(it.0, row)) {
            cx.pattern = pattern;
            hook(cx, lost)?;
        }
        Ok(())
    }

    fn trash(&self) -> Option<&'static dyn Trash> {
        self.trash
    }

    fn lends_outside(&self) -> bool {
        self.revoke.is_some()
    }

    fn revokes_locally(&self) -> bool {
        self.revokes_locally || self.revoke.is_none()
    }

    fn credential(&self, lease: &Lease) -> Option<Credential> {
        (self.credential)(lease)
    }

    fn revocation_inputs(
        &self,
        lease: &Lease,
        storage: &mut dyn Storage,
    ) -> Result<RevocationInputs, EngineError> {
        (self.revocation_inputs)(lease, storage)
    }

    fn is_repairable(&self, path: &str) -> bool {
        self.repairable.iter().any(|repairable| pattern::matches(repairable, path))
    }

    fn renew_lease<'a>(&'a self, cx: Context<'a>, lease: &'a Lease) -> Done<'a> {
        self.renew.as_ref().map_or_else(|| ready(Ok(())).boxed(), |hook| hook(cx, lease))
    }

    fn revoke_lease<'a>(&'a self, cx: Context<'a>, lease: &'a Lease) -> Done<'a> {
        self.revoke.as_ref().map_or_else(|| ready(Ok(())).boxed(), |hook| hook(cx, lease))
    }
}
