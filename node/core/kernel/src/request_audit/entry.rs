//! Builds audit records from a request and its response.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use conclave_audit::{
    AuthPart, FieldCache, GrantingPolicy, HeaderRules, MountPart, NamespacePart, PolicyResults,
    Record, RequestPart, ResponsePart, TokenPart, WrapPart,
};
use conclave_mount::Reason;
use conclave_mount::effects::Action;
use serde::Deserialize;

use super::AuditContext;
use crate::audit_devices::client;
use crate::authorization::Permit;
use crate::identity::Identity;
use crate::mounts::{BuiltIn, MountRecord};
use crate::namespaces::{self, NamespaceRecord};
use crate::request::WrapInfo;
use crate::routing::{Location, Target};
use crate::tokens::{Caller, TokenRecord};
use crate::{Error, ErrorCode, Operation, Request, Response};

/// The fields that the request and response records share.
pub(crate) struct Entry {
    namespace: Arc<NamespaceRecord>,
    namespace_id: String,
    /// The request path, relative to the namespace.
    path: String,
    operation: &'static str,
    mount: Mounted,
    /// The caller's token record, if the token is valid.
    caller: Option<Arc<TokenRecord>>,
    token_hash: Option<[u8; 32]>,
    /// The token's entity, if it has one and it was resolved.
    identity: Option<Arc<Identity>>,
    /// The token's and the entity's policies, if the entity adds any.
    all_policies: Option<Vec<String>>,
    /// The result of the policy check, if it ran.
    decision: Option<Decision>,
    /// Whether the caller's token authorized the request, unlike at a public route.
    is_authenticated: bool,
    /// Whether a success that issues nothing shows only public data or a step of a login.
    is_harmless: bool,
    /// Identifies a caller that has no entity ID.
    client_id: String,
    remote_address: String,
    remote_port: u16,
    field_cache: FieldCache,
    emulates_vault: bool,
}

struct Decision {
    allowed: bool,
    granting: Vec<GrantingPolicy>,
}

pub(super) enum Mounted {
    Nowhere,
    System(&'static BuiltIn),
    Mount(Arc<MountRecord>),
}

impl Entry {
    pub(crate) fn permitted(
        request: &Request,
        location: &Location<'_>,
        target: &Target,
        permit: &Permit,
    ) -> Self {
        let caller = permit.caller.as_ref();
        let allowed = permit.may_run().is_ok();
        let decision = caller.map(|_| Decision { allowed, granting: permit.granting() });
        let with_entity =
            caller.zip(permit.identity()).filter(|(_, held)| !held.policies.is_empty());
        Self {
            operation: permit.operation_name(request.operation),
            caller: caller.map(|caller| caller.record.clone()),
            token_hash: caller.map(|caller| caller.sent_hash),
            identity: permit.identity().cloned(),
            all_policies: with_entity
                .map(|(caller, identity)| identity.with(&caller.record.policies).into_owned()),
            decision,
            is_authenticated: caller.is_some(),
            is_harmless: caller.is_none() && is_harmless(target, request.operation),
            ..Self::new(request, location, Some(target))
        }
    }

    pub(crate) fn refused(
        request: &Request,
        location: &Location<'_>,
        target: Option<&Target>,
        operation: &'static str,
        caller: Option<Caller>,
        denied: bool,
    ) -> Self {
        let entry = Self { operation, ..Self::new(request, location, target) };
        if request.is_help() {
            // The route's declaration does not describe its help.
            let field_cache = FieldCache::default();
            return Self { operation: "help", field_cache, ..entry }.by(caller, Some(!denied));
        }
        entry.by(caller, denied.then_some(false))
    }

    /// Sets the caller, for a request that authorization did not authenticate.
    pub(crate) fn by(self, caller: Option<Caller>, allowed: Option<bool>) -> Self {
        let token_hash = caller.as_ref().map(|caller| caller.sent_hash);
        Self {
            token_hash,
            decision: allowed.map(|allowed| Decision { allowed, granting: Vec::new() }),
            caller: caller.map(|caller| caller.record),
            ..self
        }
    }

    /// Adds the client's ID and port, and the age of the state if it may be stale.
    pub(super) fn complete(mut self, audit: &AuditContext<'_>) -> Self {
        self.field_cache.set_state_age_ms(audit.local.and_then(|local| local.age_ms).unwrap_or(0));
        self.remote_port = audit.port;
        self.emulates_vault = audit.kernel.emulates_vault();
        if let Some(token) = self.caller.as_ref().filter(|token| token.entity_id.is_empty()) {
            self.client_id = audit.kernel.client_ids.of(token);
        }
        self
    }

    /// Whether `target` is still the route whose declaration decides what is hashed.
    pub(crate) fn is_for(&self, target: &Target) -> bool {
        match (&self.mount, target) {
            (Mounted::Mount(before), Target::Mount { mount, .. }) => {
                before.id == mount.id && before.options == mount.options
            }
            (before, _) => matches!((before, target), (Mounted::System(_), Target::System { .. })),
        }
    }

    pub(crate) fn is_authenticated(&self) -> bool {
        self.is_authenticated
    }

    /// Whether the request has a valid token, even if its route needs none.
    pub(super) fn has_caller(&self) -> bool {
        self.caller.is_some()
    }

    /// Whether the outcome must be logged in full even without a caller: it proved a credential,
    /// may have changed something, or raised an alarm.
    pub(super) fn is_significant(&self, outcome: &Result<Response, Error>) -> bool {
        match outcome {
            Ok(response) if response.auth.is_some() => true,
            Ok(response) => !self.is_harmless && response.status.is_none_or(|status| status < 400),
            Err(error) => error.alarm.is_some() || error.code == ErrorCode::OutcomeUnknown,
        }
    }

    pub(crate) fn field_cache(&self) -> &FieldCache {
        &self.field_cache
    }

    fn new(request: &Request, location: &Location<'_>, target: Option<&Target>) -> Self {
        let path = location.path.as_str();
        let mut field_cache = FieldCache::default();
        if let Some(target) = target
            && let (Some(effects), Some(route)) =
                (target.effects(request.operation), target.route())
        {
            field_cache.set_route(effects, route.bodies);
        }
        Self {
            namespace: location.namespace.clone(),
            namespace_id: namespaces::display_id(&location.namespace.id),
            path: path.to_owned(),
            operation: request.operation.name(),
            mount: match target {
                None if path.starts_with("sys/") => Mounted::System(BuiltIn::at(path)),
                None => Mounted::Nowhere,
                Some(Target::Mount { mount, .. }) => Mounted::Mount(mount.clone()),
                Some(Target::System { .. }) => Mounted::System(BuiltIn::at(path)),
            },
            caller: None,
            token_hash: None,
            identity: None,
            all_policies: None,
            decision: None,
            is_authenticated: false,
            is_harmless: true,
            client_id: String::new(),
            remote_address: request.client.map(client::address).unwrap_or_default(),
            remote_port: 0,
            field_cache,
            emulates_vault: false,
        }
    }

    pub(crate) fn record<'r>(
        &'r self,
        request: &'r Request,
        header_rules: &'r HeaderRules,
        refusal: Refusal<'r>,
        time_ms: u64,
    ) -> Record<'r> {
        let caller = self.caller.as_ref();
        let token = TokenPart {
            text: request.token.as_ref().map_or("", |token| token.expose()),
            accessor: caller.map_or("", |caller| &caller.accessor),
            hash: self.token_hash,
        };
        let auth = caller.map(|caller| self.auth(caller, token)).or_else(|| self.anonymous());
        let entity_id = auth.as_ref().map(|auth| auth.entity_id).filter(|id| !id.is_empty());
        Record {
            time_ms,
            auth,
            request: RequestPart {
                id: &request.id,
                client_id: entity_id.unwrap_or(&self.client_id),
                operation: self.operation,
                mount: self.mount.part(),
                token,
                namespace: NamespacePart { id: &self.namespace_id, path: &self.namespace.path },
                path: &self.path,
                body: &request.body,
                query: Some(&request.query),
                remote_address: &self.remote_address,
                remote_port: self.remote_port,
                wrap_ttl_s: request.wrap.map_or(0, |wrap| wrap.ttl_ms / 1000),
                headers: Some(&request.headers),
                header_rules: Some(header_rules),
                ..RequestPart::default()
            },
            error: if refusal.lacks_route && self.emulates_vault {
                NO_ROUTE
            } else {
                refusal.error
            },
            alarm: refusal.alarm,
            forwarded_from: &request.forwarded_from,
            told: Some(&self.field_cache),
        }
    }

    /// The `auth` of a request that was allowed without a token.
    fn anonymous(&self) -> Option<AuthPart<'_>> {
        self.decision.as_ref().filter(|decision| decision.allowed).map(|_| AuthPart {
            token_type: "default",
            policy_results: Some(PolicyResults { allowed: true, granting_policies: &[] }),
            ..AuthPart::default()
        })
    }

    fn auth<'r>(&'r self, caller: &'r TokenRecord, token: TokenPart<'r>) -> AuthPart<'r> {
        AuthPart {
            token,
            display_name: &caller.display_name,
            entity_id: self.identity.as_ref().map_or(&caller.entity_id, |identity| identity.id()),
            identity_policies: self.identity.as_ref().map_or(&[], |identity| &identity.policies),
            policies: self.all_policies.as_ref().unwrap_or(&caller.policies),
            token_policies: &caller.policies,
            metadata: Some(&caller.metadata),
            remaining_uses: caller.uses_left,
            token_type: if caller.is_batch() { "batch" } else { "service" },
            token_ttl_s: caller.ttl_ms / 1000,
            token_issue_time_ms: caller.created_ms,
            policy_results: self.decision.as_ref().map(|decision| PolicyResults {
                allowed: decision.allowed,
                granting_policies: &decision.granting,
            }),
            ..AuthPart::default()
        }
    }
}

fn is_harmless(target: &Target, operation: Operation) -> bool {
    let is_auth = matches!(target, Target::Mount { mount, .. } if mount.is_auth());
    match target.effects(operation).map(|effects| effects.action) {
        Some(action) => action == Action::Show || (is_auth && action == Action::Routine),
        // A plugin declares no effects.
        None => !target.is_login() && (is_auth || operation.reads()),
    }
}

impl Mounted {
    pub(super) fn part(&self) -> MountPart<'_> {
        match self {
            Self::Nowhere => MountPart::default(),
            Self::System(built_in) => MountPart::from(*built_in),
            Self::Mount(mount) => MountPart {
                point: &mount.path,
                kind: mount.type_name(),
                accessor: &mount.accessor,
                class: if mount.is_auth() { "auth" } else { "secret" },
                readable_request_keys: &mount.audit_non_hmac_request_keys,
                readable_response_keys: &mount.audit_non_hmac_response_keys,
            },
        }
    }
}

/// Why a request failed.
#[derive(Clone, Copy, Default)]
pub(crate) struct Refusal<'a> {
    error: &'a str,
    alarm: &'a str,
    /// Whether nothing is mounted at the path.
    lacks_route: bool,
}

/// The `error` that Vault logs for a path without a route. Parsers match it, and group by it.
const NO_ROUTE: &str = "1 error occurred:\n\t* unsupported path\n\n";

/// The response that the caller is about to receive.
pub(crate) struct AuditedResponse<'a> {
    result: &'a Result<Response, Error>,
    auth: Option<Granted<'a>>,
    wrap_info: Option<WrapInfo<'a>>,
}

impl<'a> AuditedResponse<'a> {
    pub(crate) fn new(result: &'a Result<Response, Error>) -> Self {
        let auth = result.as_ref().ok().and_then(|response| response.auth.as_ref());
        let wrap_info = result.as_ref().ok().and_then(|response| response.wrap_info.as_ref());
        Self { result, auth: auth.map(Granted::read), wrap_info: wrap_info.map(WrapInfo::read) }
    }

    pub(crate) fn refusal(&self, request: &Request) -> Refusal<'a> {
        let Err(error) = self.result else { return Refusal::default() };
        let text = match error.message.as_str() {
            // A read that finds nothing has not failed.
            "" if error.code == ErrorCode::NotFound && request.operation.reads() => "",
            "" => "not found",
            message => message,
        };
        let lacks_route = Reason::from_wire(error.code, text) == Some(Reason::MissingRoute);
        Refusal { error: text, alarm: error.alarm.unwrap_or_default(), lacks_route }
    }

    pub(crate) fn part(&self) -> ResponsePart<'_> {
        match self.result {
            Ok(response) => ResponsePart {
                auth: self.auth.as_ref().map(Granted::part),
                data: bytes(response.data.as_ref()),
                warnings: &response.warnings,
                wrap: self.wrap_info.as_ref().map(|info| WrapPart {
                    ttl_s: info.ttl,
                    token: &info.token,
                    accessor: &info.accessor,
                    creation_time: &info.creation_time,
                    creation_path: &info.creation_path,
                    wrapped_accessor: &info.wrapped_accessor,
                }),
                lease_id: &response.lease_id,
                ..ResponsePart::default()
            },
            Err(error) => {
                ResponsePart { data: bytes(error.data.as_ref()), ..ResponsePart::default() }
            }
        }
    }
}

fn bytes(data: Option<&Bytes>) -> &[u8] {
    data.map_or(b"", |data| data.as_ref())
}

/// The `auth` object of a response.
#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct Granted<'a> {
    #[serde(borrow)]
    client_token: Cow<'a, str>,
    #[serde(borrow)]
    accessor: Cow<'a, str>,
    policies: Vec<String>,
    token_policies: Vec<String>,
    identity_policies: Vec<String>,
    metadata: Option<BTreeMap<String, String>>,
    lease_duration: u64,
    #[serde(borrow)]
    entity_id: Cow<'a, str>,
    #[serde(borrow)]
    token_type: Cow<'a, str>,
    num_uses: u64,
}

impl<'a> Granted<'a> {
    /// Parses a response's `auth` object, which this crate serialized itself.
    pub(super) fn read(auth: &'a Bytes) -> Self {
        serde_json::from_slice(auth).unwrap_or_default()
    }

    pub(super) fn part(&self) -> AuthPart<'_> {
        AuthPart {
            token: TokenPart { text: &self.client_token, accessor: &self.accessor, hash: None },
            policies: &self.policies,
            token_policies: &self.token_policies,
            identity_policies: &self.identity_policies,
            metadata: self.metadata.as_ref(),
            num_uses: self.num_uses,
            entity_id: &self.entity_id,
            token_type: &self.token_type,
            token_ttl_s: self.lease_duration,
            ..AuthPart::default()
        }
    }
}
