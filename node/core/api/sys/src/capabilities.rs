//! `sys/capabilities`: a token's capabilities on paths.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::authorization::{self, letter_case};
use conclave_kernel::canonical::CanonicalPath;
use conclave_kernel::endpoint::Context;
use conclave_kernel::routing::Target;
use conclave_kernel::tokens::TokenRecord;
use conclave_kernel::{Error, Operation, Response};
use conclave_mount::fields::StringList;
use conclave_policy::Capability;
use conclave_policy::fold::fold_path;
use conclave_token_api::find_accessor;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub(crate) fn of_token(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let token = body.token.as_deref().filter(|token| !token.is_empty());
    let token = token.ok_or_else(|| Error::invalid("missing token"))?;
    let found = conclave_token_api::find(cx, token)?;
    let (_, record) = found.ok_or_else(|| Error::invalid("invalid token"))?;
    of_record(cx, &record, body)
}

pub(crate) fn of_accessor(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let accessor = body.accessor.as_deref().filter(|accessor| !accessor.is_empty());
    let accessor = accessor.ok_or_else(|| Error::invalid("missing accessor"))?;
    let (_, record) = find_accessor(cx, accessor)?;
    of_record(cx, &record, body)
}

pub(crate) fn own(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let caller = cx.caller()?;
    of_record(cx, &caller.record, body)
}

/// Keyed by path. A single path's result is repeated in `capabilities` for older clients.
fn of_record(cx: &mut Context<'_>, record: &TokenRecord, body: Body) -> Result<Response, Error> {
    let paths = body.paths.or(body.path).map(|StringList(paths)| paths).unwrap_or_default();
    if paths.is_empty() {
        return Err(Error::invalid("paths must be supplied"));
    }
    if paths.len() > PATHS_MAX {
        return Err(Error::invalid(format!("at most {PATHS_MAX} paths are allowed per request")));
    }
    let table = cx.kernel.namespaces.at(cx.tx)?;
    let (mut by_path, mut reached) = (BTreeMap::new(), BTreeSet::new());
    for path in &paths {
        let (namespace, own) = cx.call.location.follow(&table, path.trim_start_matches('/'));
        reached.insert(namespace.id()?);
        if reached.len() > NAMESPACES_MAX {
            return Err(Error::invalid(format!(
                "paths in at most {NAMESPACES_MAX} namespaces are allowed per request"
            )));
        }
        let acl = authorization::token_acl(cx.kernel, record, &namespace, cx.call.now_ms, cx.tx)?;
        let is_here = namespace.id == cx.call.location.namespace.id;
        let target = if is_here { target_of(cx, own)? } else { None };
        let own = fold_path(own);
        let own = letter_case::for_policy(&acl, &own, target.as_ref(), Capability::Read, cx.tx)?;
        by_path.insert(path.clone(), acl.capabilities(&own));
    }
    let capabilities = match paths.as_slice() {
        [only] => by_path.get(only).cloned(),
        _ => None,
    };
    Response::json(&View { capabilities, by_path })
}

/// Routes a path in the request's namespace.
fn target_of(cx: &mut Context<'_>, path: &str) -> Result<Option<Target>, Error> {
    let Ok(path) = CanonicalPath::new(path, Operation::Read) else { return Ok(None) };
    let mounts = cx.kernel.mounts.at(cx.tx)?;
    Ok(Target::find(cx.kernel, &mounts, &path, Operation::Read).ok())
}

const PATHS_MAX: usize = 1024;

/// Limited because an ACL is compiled for each namespace.
const NAMESPACES_MAX: usize = 32;

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// The token whose capabilities are returned.
    token: Option<String>,
    /// Accessor of the token whose capabilities are returned.
    accessor: Option<String>,
    /// The paths to check.
    paths: Option<StringList>,
    /// Deprecated alias of `paths`.
    path: Option<StringList>,
}

#[derive(Serialize)]
struct View {
    #[serde(skip_serializing_if = "Option::is_none")]
    capabilities: Option<Vec<&'static str>>,
    #[serde(flatten)]
    by_path: BTreeMap<String, Vec<&'static str>>,
}
