//! Explains ACL decisions.

use conclave_kernel::canonical::CanonicalPath;
use conclave_kernel::endpoint::Context;
use conclave_kernel::routing::Target;
use conclave_kernel::tokens::{self, TokenRecord};
use conclave_kernel::{Error, Operation, Response, authorization, namespaces};
use conclave_mount::fields::{DurationMs, StringList};
use conclave_policy::{AccessRequest, Capability, PageLimit, Usage};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value};

/// Evaluates a hypothetical request, and reports the deciding and the overridden rules.
pub(crate) fn explain(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let capability = capability(body.operation.as_deref().unwrap_or("read"))?;
    let operation = operation_of(capability);
    let (kernel, call, requested) = (cx.kernel, cx.call, body.path.as_deref().unwrap_or_default());
    let table = kernel.namespaces.at(cx.tx)?;
    let (namespace, own) = call.location.follow(&table, requested);
    let path = CanonicalPath::new(own, operation)?;
    let record = subject(cx, &body)?;
    let acl = authorization::token_acl(kernel, &record, &namespace, call.now_ms, cx.tx)?;
    let mounts = kernel.in_namespace(cx.tx, namespace.id()?, |tx| kernel.mounts.at(tx))?;
    let target = Target::find(kernel, &mounts, &path, operation);
    let usage = usage(authorization::usage(kernel, call.request, &record, cx.tx)?, &body)?;
    let access = AccessRequest {
        usage: Some(&usage),
        needs_sudo: target.is_ok_and(|target| target.needs_sudo()),
        parameters: body.parameters.as_ref(),
        wrap_ttl_ms: body.wrap_ttl.map(|DurationMs(ms)| ms).filter(|ms| *ms > 0),
        limit: PageLimit::of(body.limit.as_ref()),
        ..AccessRequest::new(path.as_str(), capability)
    };
    let mut explanation = acl.explain(&access);
    explanation.path.insert_str(0, &requested[..requested.len() - own.len()]);
    Response::json(&explanation)
}

/// Overrides the request's actual usage with the body's fields.
fn usage(mut usage: Usage, body: &Body) -> Result<Usage, Error> {
    if let Some(address) = &body.source_address {
        let invalid = |_| Error::invalid("'source_address' must be an IP address");
        usage.address = Some(address.parse().map_err(invalid)?);
    }
    if let Some(time) = &body.time {
        let invalid = |_| Error::invalid("'time' must be a time like 2030-01-02T15:04:05Z");
        let time: jiff::Timestamp = time.parse().map_err(invalid)?;
        usage.wall_ms = time.as_millisecond().cast_unsigned();
    }
    if let Some(method) = &body.auth_method {
        usage.auth_method = [method.clone(), String::new()];
    }
    Ok(usage)
}

/// The token to evaluate: by value, by accessor, or synthesized from policies.
fn subject(cx: &mut Context<'_>, body: &Body) -> Result<TokenRecord, Error> {
    match (&body.token, &body.accessor, &body.policies) {
        (Some(text), None, None) => {
            let (_, record) = conclave_token_api::find(cx, text)?
                .ok_or_else(|| Error::invalid("token not found"))?;
            Ok(record)
        }
        (None, Some(accessor), None) => Ok(conclave_token_api::find_accessor(cx, accessor)?.1),
        (None, None, Some(StringList(names))) => Ok(TokenRecord {
            policies: tokens::derive_policies(names, false),
            namespace: namespaces::stored_id(cx.tx.namespace()),
            ..TokenRecord::default()
        }),
        _ => Err(Error::invalid("specify one of 'token', 'accessor' and 'policies'")),
    }
}

fn capability(name: &str) -> Result<Capability, Error> {
    match name {
        "create" => Ok(Capability::Create),
        "read" => Ok(Capability::Read),
        "update" | "write" => Ok(Capability::Update),
        "patch" => Ok(Capability::Patch),
        "delete" => Ok(Capability::Delete),
        "list" => Ok(Capability::List),
        "scan" => Ok(Capability::Scan),
        _ => Err(Error::invalid(
            "'operation' must be create, read, update, patch, delete, list or scan",
        )),
    }
}

/// The operation of the requests that need a capability.
pub fn operation_of(capability: Capability) -> Operation {
    match capability {
        Capability::Patch => Operation::Patch,
        Capability::Delete => Operation::Delete,
        Capability::List => Operation::List,
        Capability::Scan => Operation::Scan,
        Capability::Create | Capability::Update => Operation::Write,
        _ => Operation::Read,
    }
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// The token to evaluate.
    token: Option<String>,
    /// Accessor of the token to evaluate.
    accessor: Option<String>,
    /// The policies to evaluate.
    policies: Option<StringList>,
    /// The path to evaluate.
    #[schemars(required)]
    path: Option<String>,
    /// The operation to evaluate. Defaults to `read`.
    operation: Option<String>,
    /// The request body to evaluate.
    parameters: Option<Map<String, Value>>,
    /// The `limit` of the list request to evaluate.
    limit: Option<Value>,
    /// The wrap TTL of the request to evaluate.
    wrap_ttl: Option<DurationMs>,
    /// The client address to evaluate. Defaults to the caller's.
    source_address: Option<String>,
    /// The time to evaluate, in RFC 3339. Defaults to now.
    time: Option<String>,
    /// The auth method's type or mount path. Defaults to the token's.
    auth_method: Option<String>,
}
