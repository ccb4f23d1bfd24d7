//! Lease lookup.

use std::collections::BTreeSet;

use conclave_kernel::endpoint::Context;
use conclave_kernel::expiration::{self, LeaseId};
use conclave_kernel::leases::Origin;
use conclave_kernel::wall_time::WallTime;
use conclave_kernel::{Error, Response, errors, leases, rows};
use serde::Serialize;
use serde_json::json;

use super::failing::shown_id;
use super::{lease_id, tokens};

/// The maximum page size.
const NAMES_MAX: usize = 100_000;

/// Looks up the lease of a secret or token.
pub(super) fn read(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (id, now_ms) = (lease_id(cx)?, cx.call.now_ms);
    if let Some((_, token)) = tokens::find_by_lease(cx.kernel, cx.tx, &id, now_ms)? {
        let times = [token.created_ms, token.expires_ms, token.renewed_ms];
        return Response::json(&View::new(
            &id,
            times,
            token.renewable,
            cx.kernel.wall_time(now_ms),
        ));
    }
    let lease = match LeaseId::named(cx.tx.namespace(), &id) {
        Some(id) => leases::find(cx.tx, &id, now_ms)?,
        None => None,
    };
    // Clients match this message to detect an expired or revoked lease.
    let lease = lease.ok_or_else(|| Error::invalid("invalid lease"))?;
    let times = [lease.issued_ms, lease.expires_ms, lease.renewed_ms];
    Response::json(&View::new(&id, times, lease.renewable, cx.kernel.wall_time(now_ms)))
}

#[derive(Serialize)]
struct View<'a> {
    id: &'a str,
    issue_time: String,
    expire_time: String,
    last_renewal: Option<String>,
    renewable: bool,
    ttl: u64,
}

impl<'a> View<'a> {
    fn new(
        id: &'a str,
        [issued_ms, expires_ms, renewed_ms]: [u64; 3],
        renewable: bool,
        wall: WallTime,
    ) -> Self {
        Self {
            id,
            issue_time: wall.format(issued_ms),
            expire_time: wall.format(expires_ms),
            last_renewal: Some(wall.format(renewed_ms)).filter(|time| !time.is_empty()),
            renewable,
            ttl: expires_ms.saturating_sub(wall.cluster_ms).div_ceil(1000),
        }
    }
}

/// Lists the leases and prefixes below a path, including tokens and pending revocations.
pub(super) async fn list(cx: &mut Context<'_>) -> Result<Response, Error> {
    let path = if cx.route.pattern.contains('*') { cx.name().to_owned() } else { String::new() };
    let prefix = expiration::lease_prefix(cx.tx.namespace(), &path);
    let directory = if prefix.is_empty() { rows::leases() } else { rows::lease(&prefix) };
    let page = &cx.request.page;
    let limit = page.names(NAMES_MAX);
    let found =
        cx.tx.list(&directory, page.after.as_deref(), limit).map_err(errors::from_barrier)?;
    let (mut keys, mut has_more) = (BTreeSet::from_iter(found.names), found.more);
    let mut add = |name: &str| {
        if page.reaches(name) {
            keys.insert(name.to_owned());
            has_more |= keys.len() > limit && keys.pop_last().is_some();
        }
    };
    if path.is_empty() || expiration::is_below(&path, "auth") {
        tokens::list_leases(cx.kernel, cx.tx, &path, cx.call.now_ms, &mut add).await?;
    }
    let here = cx.tx.namespace();
    for origin in Origin::all(cx.kernel, |namespace| namespace == here)? {
        let visit = origin.visit(cx.kernel, |outgoing| {
            tokens::name_below(&shown_id(&origin, &outgoing), &path).map(&mut add);
        });
        visit.await?;
    }
    if keys.is_empty() {
        return Err(Error::not_found());
    }
    Ok(Response { has_more, ..Response::json(&json!({"keys": keys}))? })
}
