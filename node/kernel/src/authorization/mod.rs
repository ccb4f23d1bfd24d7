//! Whether a caller may do what it asks for.

use std::sync::Arc;

use conclave_barrier::{NamespaceId, Transaction};
use conclave_mount::{Page, Rights};
use serde_json::{Map, Value};

use crate::audit::GrantingPolicy;
use crate::call::Call;
use crate::canonical::CanonicalPath;
use crate::identity::Holder;
use crate::mounts::Target;
use crate::namespaces::{self, NamespaceRecord, Place, Reach};
use crate::policies::{Below, Standing};
use crate::policy::{
    AccessRequest, Acl, Capability, Decision, Denial, Factor, PageLimit, RuleId, Usage,
};
use crate::shown::Shown;
use crate::sys::EXPLAIN_PATH;
use crate::token::{self, Caller, TokenRecord};
use crate::{
    Core, Error, ErrorCode, Operation, Request, Response, call, errors, letter_case, storage,
};

/// Paths that concern only the calling token.
const SELF_PATHS: [&str; 7] = [
    "auth/token/lookup-self",
    "auth/token/renew-self",
    "auth/token/revoke-self",
    "sys/capabilities-self",
    "sys/internal/ui/resultant-acl",
    "sys/sessions/open",
    "sys/sessions/close",
];

/// Proof that a request was authorised: its token lives and its policies allow the request, or its
/// route asks for no token. One for a replay runs no handler: see `may_run`. Nothing outside this
/// module can make one.
pub(crate) struct Permit {
    /// Absent where the route asks for no token.
    pub(crate) caller: Option<Caller>,
    /// Whether the caller has `sudo` here.
    pub(crate) sudo: bool,
    /// How many and which names of a list the caller is shown.
    pub(crate) shown: Shown,
    /// Present if the caller's policies have usage conditions.
    pub(crate) usage: Option<Arc<Usage>>,
    /// Fields of the body that nothing reads.
    ignored: Vec<String>,
    /// Whether the request takes none of its token's uses.
    is_free: bool,
    rights: Standing,
    ground: Ground,
}

/// What let a request through.
enum Ground {
    /// Its route asks for no token.
    Open,
    /// The rule of `acl` that decided; none for the policy `root`.
    Policy { capability: Capability, acl: Arc<Acl>, rule: Option<RuleId> },
    /// It may have run before, and may have that answer alone. Where there is none it is told `refusal`.
    Replay { refusal: String },
    /// It lacks only these approvals, so it is stored instead of run.
    Held(Vec<Factor>),
}

impl Permit {
    fn bare(rights: Standing, ground: Ground) -> Self {
        let (shown, ignored) = (Shown::default(), Vec::new());
        Self {
            caller: None,
            sudo: false,
            shown,
            usage: None,
            ignored,
            is_free: false,
            rights,
            ground,
        }
    }

    /// Whether a handler may run. Where none may, apply has the answer of an earlier run stand in place of
    /// this refusal, if there was one.
    pub(crate) fn may_run(&self) -> Result<(), Error> {
        match &self.ground {
            Ground::Open | Ground::Policy { .. } => Ok(()),
            Ground::Held(_) => Err(errors::permission_denied()),
            Ground::Replay { refusal } => {
                Err(Error::new(ErrorCode::PermissionDenied, refusal.clone()))
            }
        }
    }

    /// The approvals that the request must wait for.
    pub(crate) fn awaited(&self) -> Option<&[Factor]> {
        let Ground::Held(factors) = &self.ground else { return None };
        Some(factors)
    }

    /// What the caller may do, for routes and engines that ask about other paths.
    pub(crate) fn acl(&self) -> &Arc<Acl> {
        &self.rights.acl
    }

    /// Who holds the caller's token; none where it stands for nobody.
    pub(crate) fn holder(&self) -> Option<&Arc<Holder>> {
        self.rights.holder.as_ref()
    }

    /// The answer to a list with the names alone that the caller may know; any other as it is.
    pub(crate) fn filter(&self, path: &CanonicalPath, answer: Response) -> Result<Response, Error> {
        self.shown.cut(self.acl(), path.as_str(), answer)
    }

    /// The answer with a word about what the caller may take for a setting.
    pub(crate) fn remark(&self, mut answer: Response) -> Response {
        if !self.ignored.is_empty() {
            let names = self.ignored.join(" ");
            let said = format!("Endpoint ignored these unrecognized parameters: [{names}]");
            answer.warnings.push(said);
        }
        answer
    }

    /// Whether the answer may be wrapped for so long: what comes of a wish may be less than it.
    pub(crate) fn may_wrap(&self, ttl_ms: u64) -> bool {
        let Ground::Policy { acl, rule: Some(rule), .. } = &self.ground else { return true };
        acl.rule(*rule).grant.may_wrap(ttl_ms)
    }

    /// The caller, where the request uses up one of the times that its token may be used.
    pub(crate) fn charged(&self) -> Option<&Caller> {
        let Ground::Policy { .. } = self.ground else { return None };
        self.caller.as_ref().filter(|caller| caller.record.uses_left > 0 && !self.is_free)
    }

    /// The policies that let the request through.
    pub(crate) fn granting(&self) -> Vec<GrantingPolicy> {
        let Ground::Policy { capability, acl, rule } = &self.ground else { return Vec::new() };
        let namespace_id = self
            .caller
            .as_ref()
            .map_or_else(String::new, |caller| namespaces::shown_id(&caller.record.namespace));
        let granting = |name: &str| GrantingPolicy {
            name: name.into(),
            namespace_id: namespace_id.clone(),
            kind: "acl",
        };
        let Some(rule) = rule else { return vec![granting(token::ROOT_POLICY)] };
        let sources = acl.rule(*rule).sources.iter();
        let sources = sources.filter(|source| source.capabilities.contains(*capability));
        sources.map(|source| granting(&source.policy)).collect()
    }

    /// What is asked for, in the words of the audit log.
    pub(crate) fn operation_name(&self, operation: Operation) -> &'static str {
        match &self.ground {
            Ground::Policy { capability: Capability::Create, .. } => Capability::Create.name(),
            _ => operation.name(),
        }
    }
}

impl Core {
    /// Decides about a request in its own view; all that was read becomes a condition of the commit.
    /// `target` says where the path leads, if anywhere: who may not know that is told nothing.
    pub(crate) fn authorise(
        &self,
        request: &Request,
        place: &Place<'_>,
        target: Result<&Target, &Error>,
        approved: &[Factor],
        now_ms: u64,
        tx: &mut Transaction,
    ) -> Result<Permit, Error> {
        let open = self.operator.are_open();
        if target.is_ok_and(|target| target.needs_no_token(request, open)) {
            let acl = Arc::new(Acl::compile(&[], None, now_ms));
            return Ok(Permit::bare(Standing { acl, holder: None }, Ground::Open));
        }
        let (caller, rights) = self.caller(request, &place.namespace, now_ms, tx)?;
        let capability = self.capability(request, target, &caller, tx)?;
        let asked = AccessRequest::new(place.path.as_str(), capability);
        let acl = self.deciding_acl(&asked, &caller.record, &rights, now_ms, tx)?;
        let parameters = acl.reads_parameters().then(|| parameters(request)).transpose()?;
        let path = letter_case::for_policy(&acl, place.path.as_str(), target.ok(), capability, tx)?;
        let usage = acl.has_conditions.then(|| self.usage(request, &caller.record, tx));
        let usage = usage.transpose()?.map(Arc::new);
        let question = |capability| AccessRequest {
            usage: usage.as_deref(),
            approved,
            needs_sudo: target.is_ok_and(|target| target.needs_sudo()),
            parameters: parameters.as_ref(),
            wrap_ttl_ms: request.wrap.map(|wrap| wrap.ttl_ms),
            limit: limit(request),
            ..AccessRequest::new(&path, capability)
        };
        let decision = acl.decide(&question(capability));
        if let (Some(Denial::Approval(_)), Some(rule)) = (decision.denied_because, decision.rule)
            && target.is_ok_and(|target| can_be_held(request, target))
        {
            let ground = Ground::Held(acl.rule(rule).grant.factors(capability).cloned().collect());
            return Ok(Permit { caller: Some(caller), ..Permit::bare(rights, ground) });
        }
        if !decision.allowed {
            let refusal = denied(&acl, &decision);
            if !may_have_created(request, target, capability)
                || !acl.decide(&question(Capability::Create)).allowed
            {
                return Err(refusal);
            }
            let ground = Ground::Replay { refusal: refusal.message };
            return Ok(Permit { caller: Some(caller), ..Permit::bare(rights, ground) });
        }
        let (sudo, shown) = (decision.sudo, Shown::new(request, &decision)?);
        let ground = Ground::Policy { capability, acl: acl.clone(), rule: decision.rule };
        let ignored = match target {
            Ok(target) => target.ignored(&request.body),
            Err(_) => Vec::new(),
        };
        let is_free = caller.record.uses_left > 0 && is_free(request, target, &caller);
        Ok(Permit { caller: Some(caller), sudo, shown, usage, ignored, is_free, rights, ground })
    }

    /// What usage conditions test, for this request with this token.
    pub(crate) fn usage(
        &self,
        request: &Request,
        token: &TokenRecord,
        tx: &mut Transaction,
    ) -> Result<Usage, Error> {
        let mounts = self.at_home(tx, token.namespace()?, |tx| self.mounts.at(tx))?;
        let auth_method = token::method_of(&mounts, token).map_or(["token", "token/"], |mount| {
            [&*mount.kind, mount.path.strip_prefix("auth/").unwrap_or_default()]
        });
        let auth_method = auth_method.map(String::from);
        Ok(Usage { address: request.client, wall_ms: self.wall_ms(), auth_method })
    }

    /// The policies that decide a request. A token manages itself from a child namespace with the
    /// rights that it has in its own, unless a rule allows or denies that path in the child.
    fn deciding_acl(
        &self,
        asked: &AccessRequest<'_>,
        token: &TokenRecord,
        rights: &Standing,
        now_ms: u64,
        tx: &mut Transaction,
    ) -> Result<Arc<Acl>, Error> {
        if token.is_of(tx)
            || !SELF_PATHS.contains(&asked.path)
            || rights.acl.denies(asked.path)
            || rights.acl.decide(asked).allowed
        {
            return Ok(rights.acl.clone());
        }
        let at_home = self.at_home(tx, token.namespace()?, |tx| {
            self.policies.rights(tx, &token.policies, &token.entity_id, now_ms)
        })?;
        Ok(at_home.acl)
    }

    /// What the request's token may do in a namespace, for what is asked without a permit.
    pub(crate) fn acl_of(
        &self,
        request: &Request,
        namespace: &NamespaceRecord,
        now_ms: u64,
        tx: &mut Transaction,
    ) -> Result<Arc<Acl>, Error> {
        Ok(self.caller(request, namespace, now_ms, tx)?.1.acl)
    }

    /// The same for the namespaces below.
    pub(crate) fn reach_of(&self, call: &Call<'_>, tx: &mut Transaction) -> Result<Reach, Error> {
        let (caller, rights) = self.caller(call.request, &call.place.namespace, call.now_ms, tx)?;
        Reach::new(self, caller.record.namespace()?, rights.acl, tx)
    }

    /// Whether the request has a good token that may be used again and again: none that wraps or counts its uses.
    pub(crate) fn knows_caller(&self, call: &Call<'_>, tx: &mut Transaction) -> bool {
        let caller = self.caller(call.request, &call.place.namespace, call.now_ms, tx);
        caller.is_ok_and(|(caller, _)| caller.record.uses_left == 0 && !caller.record.wraps())
    }

    /// Whose token the request has, and what that may do there.
    fn caller(
        &self,
        request: &Request,
        namespace: &NamespaceRecord,
        now_ms: u64,
        tx: &mut Transaction,
    ) -> Result<(Caller, Standing), Error> {
        let token = request.token.as_ref().ok_or_else(errors::permission_denied)?;
        let caller = self.tokens.authenticate(&self.barrier, tx, token, now_ms, request.client)?;
        let rights = self.rights_of(&caller.record, namespace, now_ms, tx)?;
        token::check_networks(self, tx, &caller.record, request.client)?;
        Ok((caller, rights))
    }

    /// What a token may do in the transaction's namespace or in one below, for who asks about another request
    /// than the one at hand, and is told why the token is refused.
    pub(crate) fn acl_in(
        &self,
        token: &TokenRecord,
        namespace: &NamespaceRecord,
        now_ms: u64,
        tx: &mut Transaction,
    ) -> Result<Arc<Acl>, Error> {
        match self.rights_of(token, namespace, now_ms, tx) {
            Ok(rights) => Ok(rights.acl),
            Err(error) if error.code == ErrorCode::PermissionDenied => {
                Err(Error::invalid("permission denied: the token's entity is disabled or deleted"))
            }
            Err(error) => Err(error),
        }
    }

    /// What a token may do in a namespace: nothing where that is not the token's own or below it.
    fn rights_of(
        &self,
        token: &TokenRecord,
        namespace: &NamespaceRecord,
        now_ms: u64,
        tx: &mut Transaction,
    ) -> Result<Standing, Error> {
        let TokenRecord { policies, entity_id, .. } = token;
        let (own, id) = (token.namespace()?, namespace.id()?);
        if own == id {
            return self
                .at_home(tx, own, |tx| self.policies.rights(tx, policies, entity_id, now_ms));
        }
        let table = self.namespaces.at(tx)?;
        let above = if own == NamespaceId::ROOT { Some("") } else { table.path_of(own) };
        let path = above.and_then(|above| namespace.below(above));
        let path = path.ok_or_else(errors::permission_denied)?;
        let below = Below { id, path, made_after: namespace.made_after };
        self.at_home(tx, own, |tx| {
            self.policies.rights_below(tx, Some(&below), policies, entity_id, now_ms)
        })
    }

    /// Looks at the namespace that a token is of, and comes back to where it is used.
    pub(crate) fn at_home<T>(
        &self,
        tx: &mut Transaction,
        home: NamespaceId,
        look: impl FnOnce(&mut Transaction) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let here = tx.namespace();
        if here == home {
            return look(tx);
        }
        self.enter(tx, home)?;
        let seen = look(tx);
        self.enter(tx, here)?;
        seen
    }

    /// What a denied request asked for, in the words of the audit log.
    pub(crate) fn denied_operation_name(
        &self,
        request: &Request,
        place: &Place<'_>,
        target: &Target,
        caller: &Caller,
        tx: &mut Transaction,
    ) -> &'static str {
        let needs = place.namespace.id().and_then(|namespace| {
            self.at_home(tx, namespace, |tx| self.capability(request, Ok(target), caller, tx))
        });
        match needs {
            Ok(Capability::Create) => Capability::Create.name(),
            _ => request.operation.name(),
        }
    }

    /// What the operation needs. A write to what is not there yet needs `create`.
    fn capability(
        &self,
        request: &Request,
        target: Result<&Target, &Error>,
        caller: &Caller,
        tx: &mut Transaction,
    ) -> Result<Capability, Error> {
        let exists = match (request.operation, target) {
            (Operation::Write, Ok(target)) => exists(request, target, caller, tx)?,
            _ => true,
        };
        Ok(Capability::of(request.operation, exists))
    }
}

/// An approved request runs on the leader, and its response is that of an unwrap. The typed gRPC
/// calls have no field for a wrapping token.
fn can_be_held(request: &Request, target: &Target) -> bool {
    const TYPED: [&str; 9] = [
        "sys/sessions/close",
        "sys/sessions/open",
        "sys/step-down",
        "sys/storage/raft/configuration",
        "sys/storage/raft/demote",
        "sys/storage/raft/join-token",
        "sys/storage/raft/promote",
        "sys/storage/raft/remove-peer",
        "sys/txn",
    ];
    request.kv_mount.is_empty()
        && !target.is_for_this_node()
        && !matches!(target, Target::System { route, .. } if TYPED.contains(&route.pattern))
}

/// Whether what is there may be what this very request made, when it was sent first. It needed `create` then,
/// and needs no more to be told so again.
fn may_have_created(request: &Request, target: Result<&Target, &Error>, needs: Capability) -> bool {
    needs == Capability::Update
        && request.idempotency.is_some()
        && target.is_ok_and(|target| target.writes_rows(request.operation))
}

fn exists(
    request: &Request,
    target: &Target,
    caller: &Caller,
    tx: &mut Transaction,
) -> Result<bool, Error> {
    let (engine, mount, view, path) = match target {
        Target::System { route, path, .. } => return route.exists(path, tx),
        Target::Mount { engine, mount, view, path, .. } => (engine, mount, view, path),
    };
    let token_id = call::token_id(caller);
    let asked = conclave_mount::Request {
        caller: conclave_mount::Caller { token_id, ..conclave_mount::Caller::default() },
        mount: view.clone(),
        ..call::unauthorised(request, path)
    };
    engine.exists(&asked, &mut storage::MountStorage::new(tx, mount))
}

/// Who may ask for explanations of policies is told right away what was missing; nobody else learns
/// more than that it was denied.
fn denied(acl: &Acl, decision: &Decision<'_>) -> Error {
    let explains = AccessRequest::new(EXPLAIN_PATH, Capability::Update);
    match &decision.denied_because {
        Some(because) if acl.decide(&explains).allowed => {
            errors::permission_denied_because(because)
        }
        _ => errors::permission_denied(),
    }
}

/// Whether the route is free, and this request too. Nothing but its uses bounds the answers that a token
/// has wrapped, and a wrapping token is good for one request of any kind.
fn is_free(request: &Request, target: Result<&Target, &Error>, caller: &Caller) -> bool {
    let Ok(Target::System { route, .. }) = target else { return false };
    route.is_free() && request.wrap.is_none() && !caller.record.wraps()
}

/// How many names a LIST asks for.
fn limit(request: &Request) -> PageLimit {
    match request.query.get(Page::LIMIT) {
        Some(limit) if request.operation.lists() => {
            PageLimit::of(Some(&Value::String(limit.clone())))
        }
        _ => PageLimit::Absent,
    }
}

/// What the handler will see.
fn parameters(request: &Request) -> Result<Map<String, Value>, Error> {
    let (body, query) = request.parameters();
    if !body.is_empty() {
        return serde_json::from_slice(&body).map_err(|error| Error::from_json(&error));
    }
    Ok(query.into_iter().map(|(name, value)| (name, Value::String(value))).collect())
}

/// What a caller may do below one mount.
pub(crate) struct MountRights {
    pub(crate) acl: Arc<Acl>,
    pub(crate) usage: Option<Arc<Usage>>,
    /// With its slash.
    pub(crate) mount: String,
}

impl Rights for MountRights {
    fn may(&self, operation: Operation, path: &str) -> bool {
        self.allows(Capability::of(operation, true), path)
    }

    fn may_create(&self, path: &str) -> bool {
        self.allows(Capability::Create, path)
    }

    fn may_send(&self, path: &str, fields: &[(&str, &str)]) -> bool {
        let path = [self.mount.as_str(), path].concat();
        let sent = fields.iter().map(|&(name, value)| (name.into(), value.into())).collect();
        let question = AccessRequest::new(&path, Capability::Update);
        self.acl
            .decide(&AccessRequest {
                parameters: Some(&sent),
                usage: self.usage.as_deref(),
                ..question
            })
            .allowed
    }

    fn is_denied(&self, path: &str) -> bool {
        self.acl.denies(&[self.mount.as_str(), path].concat())
    }

    fn are_parameters_ruled(&self, path: &str) -> bool {
        let path = [self.mount.as_str(), path].concat();
        let rule = self.acl.decide(&AccessRequest::new(&path, Capability::Read)).rule;
        rule.is_some_and(|rule| self.acl.rule(rule).grant.reads_parameters())
    }
}

impl MountRights {
    fn allows(&self, capability: Capability, path: &str) -> bool {
        let path = [self.mount.as_str(), path].concat();
        let usage = self.usage.as_deref();
        self.acl.decide(&AccessRequest { usage, ..AccessRequest::new(&path, capability) }).allowed
    }
}
