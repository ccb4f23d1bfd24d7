//! The namespace of a request about a token or lease, if the request names none.
//!
//! A client that names its namespace only in the paths of logins and secrets renews without one. As
//! in OpenBao, such a request is then authorized and served in the namespace that it implies.

use conclave_barrier::{NamespaceId, Transaction};
use serde::Deserialize;

use crate::expiration::is_below;
use crate::namespaces::imported_id;
use crate::{Error, Kernel, Request, tokens, transaction};

/// The routes for the caller's own token.
const OWN: [&str; 3] =
    ["auth/token/lookup-self", "auth/token/renew-self", "auth/token/revoke-self"];

/// The routes for one lease, whose ID can follow.
const LEASES: [&str; 3] = ["sys/leases/lookup", "sys/leases/renew", "sys/leases/revoke"];

/// The routes for another token.
const TOKENS: [&str; 7] = [
    "auth/token/lookup",
    "auth/token/lookup-accessor",
    "auth/token/renew",
    "auth/token/renew-accessor",
    "auth/token/revoke",
    "auth/token/revoke-accessor",
    "auth/token/revoke-orphan",
];

#[derive(Deserialize)]
struct Subject {
    #[serde(alias = "token", alias = "accessor")]
    lease_id: String,
}

/// The path of the implied namespace; empty for the root namespace.
///
/// An imported token, accessor or lease ID ends in a period and its namespace's ID. Otherwise a
/// request about a lease or the caller's own token implies the namespace of the caller's token.
pub(super) fn namespace(
    kernel: &Kernel,
    request: &Request,
    path: &str,
    tx: &mut Transaction,
) -> Result<String, Error> {
    let (is_own, is_token) = (OWN.contains(&path), TOKENS.contains(&path));
    if !is_own && !is_token && !LEASES.iter().any(|route| is_below(path, route)) {
        return Ok(String::new());
    }
    // These reads need not be conditions, because authorization checks the token in the namespace.
    let tx = &mut transaction::aside(&kernel.barrier, tx);
    let table = kernel.namespaces.at(tx)?;
    let Some(caller) = request.token.as_ref().filter(|_| !table.is_empty()) else {
        return Ok(String::new());
    };
    let suffix = if is_own { None } else { suffix_of(request, path) };
    let mut implied = suffix.and_then(|id| table.path_of(id));
    if implied.is_none()
        && !is_token
        && let Some((_, record)) = tokens::find(&kernel.barrier, tx, caller.expose())?
    {
        implied = table.path_of(record.namespace()?);
    }
    Ok(implied.unwrap_or_default().to_owned())
}

/// The namespace that the end of the ID in the body or the path would name.
fn suffix_of(request: &Request, path: &str) -> Option<NamespaceId> {
    let subject = serde_json::from_slice::<Subject>(&request.body).ok();
    let id = subject.as_ref().map_or(path, |subject| &subject.lease_id);
    imported_id(id.rsplit_once('.')?.1)
}
