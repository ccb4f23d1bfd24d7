//! `sys/capabilities…`: what a token may do at paths.

use std::collections::{BTreeMap, BTreeSet};

use conclave_mount::fields::{Object, TextList};
use conclave_mount::{BodyFields, word};
use serde::{Deserialize, Serialize};

use crate::auth_token::{self, find_accessor};
use crate::canonical::{CanonicalPath, fold_path};
use crate::mounts::Target;
use crate::policy::Capability;
use crate::routes::Ask;
use crate::token::TokenRecord;
use crate::{Error, Operation, Response, letter_case};

/// Of the token in the body.
pub(super) fn of_token(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let Object(Body { token, .. }) = ask.request.parse()?;
    let token = token.filter(|token| !token.is_empty());
    let token = token.ok_or_else(|| Error::invalid("missing token"))?;
    let found = auth_token::find(ask, &token)?;
    let (_, record) = found.ok_or_else(|| Error::invalid("invalid token"))?;
    of_record(ask, &record)
}

/// Of the token of the accessor in the body.
pub(super) fn of_accessor(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let Object(Body { accessor, .. }) = ask.request.parse()?;
    let accessor = accessor.filter(|accessor| !accessor.is_empty());
    let accessor = accessor.ok_or_else(|| Error::invalid("missing accessor"))?;
    let (_, record) = find_accessor(ask, &accessor)?;
    of_record(ask, &record)
}

/// Of the caller's token.
pub(super) fn own(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let caller = ask.caller;
    of_record(ask, &caller.record)
}

/// One key a path; a single path's are at the top as well, where old clients look.
fn of_record(ask: &mut Ask<'_>, record: &TokenRecord) -> Result<Response, Error> {
    let Object(Body { paths, path, .. }) = ask.request.parse()?;
    let paths = paths.or(path).map(|TextList(paths)| paths).unwrap_or_default();
    if paths.is_empty() {
        return Err(Error::invalid("paths must be supplied"));
    }
    if paths.len() > PATHS_MAX {
        return Err(Error::invalid(format!("at most {PATHS_MAX} paths are allowed per request")));
    }
    let table = ask.core.namespaces.at(ask.tx)?;
    let (mut by_path, mut reached) = (BTreeMap::new(), BTreeSet::new());
    for path in &paths {
        let (namespace, own) = ask.call.place.follow(&table, path.trim_start_matches('/'));
        reached.insert(namespace.id()?);
        if reached.len() > NAMESPACES_MAX {
            return Err(Error::invalid(format!(
                "paths in at most {NAMESPACES_MAX} namespaces are allowed per request"
            )));
        }
        let acl = ask.core.acl_in(record, &namespace, ask.call.now_ms, ask.tx)?;
        let is_here = namespace.id == ask.call.place.namespace.id;
        let target = if is_here { target_of(ask, own)? } else { None };
        let own = fold_path(own);
        let own = letter_case::for_policy(&acl, &own, target.as_ref(), Capability::Read, ask.tx)?;
        by_path.insert(path.clone(), acl.capabilities(&own));
    }
    let capabilities = match paths.as_slice() {
        [only] => by_path.get(only).cloned(),
        _ => None,
    };
    Response::json(&View { capabilities, by_path })
}

/// Where a path of the request's namespace leads, if anywhere.
fn target_of(ask: &mut Ask<'_>, path: &str) -> Result<Option<Target>, Error> {
    let Ok(path) = CanonicalPath::new(path, Operation::Read) else { return Ok(None) };
    Ok(ask.core.mounts.at(ask.tx)?.route(&path, Operation::Read, &ask.core.engines).ok())
}

/// Paths in one request.
const PATHS_MAX: usize = 1024;

/// Namespaces that they lead into: policies are compiled for each.
const NAMESPACES_MAX: usize = 32;

pub(super) const CAPABILITIES: BodyFields = BodyFields::of::<Body>(&[
    word("token", "The token whose capabilities are returned."),
    word("accessor", "Accessor of the token whose capabilities are returned."),
    word("paths", "Where."),
    word("path", "Deprecated alias of `paths`."),
]);

#[derive(Deserialize)]
struct Body {
    token: Option<String>,
    accessor: Option<String>,
    paths: Option<TextList>,
    path: Option<TextList>,
}

#[derive(Serialize)]
struct View {
    #[serde(skip_serializing_if = "Option::is_none")]
    capabilities: Option<Vec<&'static str>>,
    #[serde(flatten)]
    by_path: BTreeMap<String, Vec<&'static str>>,
}
