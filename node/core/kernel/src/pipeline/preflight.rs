//! Runs the stages before the handler for a request that an audit log describes.
//!
//! No handler, existence check or plugin is called, and the transaction is dropped.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use conclave_barrier::Transaction;
use conclave_mount::RouteTable;
use conclave_policy::Capability;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::limits;
use crate::authorization::preview::{Forecast, Preview};
use crate::canonical::CanonicalPath;
use crate::help::NODE_ROUTES;
use crate::request::{PassCodes, ReadLevel, Wrap, WrapFormat};
use crate::routing::{self, Location, Target};
use crate::tokens::TokenRecord;
use crate::{
    Error, ErrorCode, Kernel, Operation, Request, Token, authorization, errors, namespaces,
    wrapping,
};

/// The description of a request.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Probe {
    /// `read`, `list`, `scan`, `create`, `update`, `patch`, `delete` or `header`.
    operation: String,
    /// The path, without `/v1/`.
    path: String,
    /// The request's namespace.
    namespace: String,
    /// The caller's token, if it sent one.
    token: Option<Subject>,
    /// The client's IP address.
    remote_address: Option<String>,
    /// The body or the query. A string that starts with `hmac-sha256:` is an unknown value.
    data: BTreeMap<String, Value>,
    /// The size of the body, if `data` has unknown values.
    body_bytes: Option<usize>,
    /// The wrapping TTL in seconds.
    wrap_ttl: u64,
    /// Parameters that the route may ignore.
    unused: Vec<String>,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
struct Subject {
    /// The token's own policies.
    policies: Vec<String>,
    /// Its entity.
    entity_id: String,
    /// Its namespace.
    namespace: String,
}

/// Why a request would be refused, or why its outcome is unknown. It quotes no path or value.
#[derive(Serialize)]
pub struct Objection {
    refused: bool,
    cause: Cause,
    message: String,
    /// The mount and the route's pattern.
    route: Option<String>,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
enum Cause {
    Route,
    Permission,
    Parameters,
    Size,
}

type Verdict<T = ()> = Result<T, Objection>;

impl Probe {
    /// `None` if the request would reach its handler with all its parameters.
    pub fn judge(&self, kernel: &Kernel, now_ms: u64) -> Option<Objection> {
        self.check(kernel, now_ms).err()
    }

    fn check(&self, kernel: &Kernel, now_ms: u64) -> Verdict {
        let (request, tx) = (&self.request(|_, _| true)?, &mut kernel.transaction());
        if NODE_ROUTES.find_route(request.operation, &request.path).is_some() {
            return Ok(());
        }
        let unroutable = |error| Cause::Route.of(error);
        let path = CanonicalPath::new(&request.path, request.operation).map_err(unroutable)?;
        let (location, target) =
            authorization::route(kernel, request, self.operation == "header", &path, tx)
                .map_err(unroutable)?;
        let target = target.map_err(unroutable)?;
        let route = route_of(&location, &target)?;
        let verdicts = [
            self.check_policies(kernel, (request, &location, &target), now_ms, tx),
            self.check_parameters(request, &target),
            self.check_size(request, &target),
        ];
        let worst = verdicts.into_iter().filter_map(Result::err).min_by_key(|it| !it.refused);
        worst.map_or(Ok(()), |objection| Err(Objection { route: Some(route), ..objection }))
    }

    fn check_policies(
        &self,
        kernel: &Kernel,
        (request, location, target): (&Request, &Location<'_>, &Target),
        now_ms: u64,
        tx: &mut Transaction,
    ) -> Verdict {
        let subject = match &self.token {
            _ if target.needs_no_token(request, kernel.operator.are_open()) => return Ok(()),
            None if target.is_plugin() => return Ok(()),
            None => return Err(Cause::Permission.refused("the route needs a token")),
            Some(subject) => subject,
        };
        // The object may have been created or deleted since, so the description decides.
        let can_create = target.is_plugin() || target.route().is_some_and(|route| route.creates);
        let capability =
            Capability::of(request.operation, !can_create || self.operation != "create");
        let unknown = self.data.iter().filter(|(_, value)| is_unknown(value));
        let unknown = &Vec::from_iter(unknown.map(|(name, _)| name.to_lowercase()));
        let preview = Preview { request, location, target, capability, unknown };
        match subject
            .record(kernel, tx)
            .and_then(|token| preview.decide(kernel, &token, now_ms, tx))
        {
            Ok(Forecast::Allowed) => Ok(()),
            Ok(Forecast::Denied(reason)) => Err(Cause::Permission.refused(reason)),
            Ok(Forecast::Unknown(reason)) => Err(Cause::Permission.unknown(reason)),
            Err(error) => Err(Cause::Permission.of(error)),
        }
    }

    /// An ignored parameter counts as a refusal, because the client does not get what it requested.
    fn check_parameters(&self, request: &Request, target: &Target) -> Verdict {
        if target.is_plugin() {
            return Err(Cause::Route.unknown("only the plugin knows its paths and parameters"));
        }
        wrapping::check_target(request, target).map_err(|error| Cause::Parameters.of(error))?;
        if self.data.is_empty() || target.ignored(request).is_none() {
            return Ok(());
        }
        let unused = BTreeSet::from_iter(&self.unused);
        let known = self.request(|name, value| !unused.contains(name) && !is_unknown(value))?;
        if let Some(warning) = target.ignored(&known) {
            return Err(Cause::Parameters.refused(warning));
        }
        let warning = target.ignored(&self.request(|name, _| !unused.contains(name))?);
        warning.map_or(Ok(()), |warning| {
            Err(Cause::Parameters.unknown(format!("{warning}; their hashed values may be empty")))
        })
    }

    fn check_size(&self, request: &Request, target: &Target) -> Verdict {
        if !request.has_parameters_in_body() {
            return limits::check(request).map_err(|error| Cause::Size.of(error));
        }
        let (bytes_max, advice) = limits::body_limit(request.operation, target);
        match self.body_bytes {
            None if self.data.values().any(is_unknown) => Err(Cause::Size.unknown(
                "the size of hashed values is unknown; have Vault audit the header Content-Length",
            )),
            bytes if bytes.unwrap_or(request.body.len()) <= bytes_max => Ok(()),
            _ => Err(Cause::Size.refused(format!("the body exceeds {bytes_max} bytes; {advice}"))),
        }
    }

    /// The request with the parameters that `keeps` selects.
    fn request(&self, keeps: impl Fn(&String, &Value) -> bool) -> Verdict<Request> {
        let operation = match self.operation.as_str() {
            "read" | "header" => Operation::Read,
            "list" => Operation::List,
            "scan" => Operation::Scan,
            "create" | "update" => Operation::Write,
            "patch" => Operation::Patch,
            "delete" => Operation::Delete,
            _ => return Err(Cause::Route.unknown("this operation cannot be checked")),
        };
        let data = self.data.iter().filter(|(name, value)| keeps(name, value));
        let (mut body, mut query) = (Bytes::new(), BTreeMap::new());
        if matches!(operation, Operation::Write | Operation::Patch) {
            body = serde_json::to_vec(&BTreeMap::from_iter(data)).unwrap_or_default().into();
        } else {
            for (name, value) in data {
                if value.is_array() {
                    return Err(Cause::Parameters.refused("a query parameter is repeated"));
                }
                query.insert(
                    name.clone(),
                    value.as_str().map_or_else(|| value.to_string(), Into::into),
                );
            }
        }
        let ttl_ms = self.wrap_ttl.saturating_mul(1000);
        Ok(Request {
            id: String::new(),
            operation,
            path: self.path.clone(),
            namespace: self.namespace.clone(),
            token: self.token.as_ref().map(|_| Token::new(String::new())),
            body,
            query,
            client: self.remote_address.as_ref().and_then(|address| address.parse().ok()),
            headers: BTreeMap::new(),
            forwarded_from: String::new(),
            idempotency: None,
            read_level: ReadLevel::default(),
            wrap: (ttl_ms > 0).then_some(Wrap { ttl_ms, format: WrapFormat::Token }),
            codes: PassCodes::default(),
            kv_mount: String::new(),
            time_limit: Duration::ZERO,
        })
    }
}

impl Subject {
    fn record(&self, kernel: &Kernel, tx: &mut Transaction) -> Result<TokenRecord, Error> {
        let (path, mut namespace) = (routing::check_name(&self.namespace)?, Vec::new());
        if !path.is_empty() {
            let table = kernel.namespaces.peek(&kernel.barrier, tx)?;
            namespace =
                namespaces::stored_id(table.get(&path).ok_or_else(namespaces::not_found)?.id()?);
        }
        let mut policies = Vec::from_iter(self.policies.iter().map(|name| name.to_lowercase()));
        policies.sort();
        policies.dedup();
        Ok(TokenRecord {
            policies,
            namespace,
            entity_id: self.entity_id.clone(),
            ..TokenRecord::default()
        })
    }
}

impl Cause {
    fn refused(self, message: impl Into<String>) -> Objection {
        Objection { refused: true, cause: self, message: message.into(), route: None }
    }

    fn unknown(self, message: impl Into<String>) -> Objection {
        Objection { refused: false, ..self.refused(message) }
    }

    fn of(self, error: Error) -> Objection {
        match error.code {
            ErrorCode::NotFound => self.refused("no namespace, mount or route has this path"),
            ErrorCode::InvalidRequest | ErrorCode::TooLarge | ErrorCode::UnsupportedOperation => {
                self.refused(error.message)
            }
            _ => self.unknown(errors::log_internal("", error).message),
        }
    }
}

/// The full pattern of the route that serves the operation.
fn route_of(location: &Location<'_>, target: &Target) -> Verdict<String> {
    if !location.namespace.is_root() && target.is_root_only() {
        return Err(Cause::Route.of(errors::only_in_root()));
    }
    match target {
        Target::System { route, serves: true, .. } => Ok(location.full_path(route.pattern)),
        Target::Mount { mount, .. } if target.is_plugin() => Ok(location.full_path(&mount.path)),
        Target::Mount { mount, route: Some(route), .. } => {
            Ok(location.full_path(&mount.path) + route.pattern)
        }
        _ => Err(Cause::Route.refused("the mount has no route for this path and operation")),
    }
}

fn is_unknown(value: &Value) -> bool {
    match value {
        Value::String(text) => text.starts_with("hmac-sha256:"),
        Value::Array(items) => items.iter().any(is_unknown),
        Value::Object(fields) => fields.values().any(is_unknown),
        _ => false,
    }
}
