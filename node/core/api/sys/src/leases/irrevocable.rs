//! Counts leases, and lists those whose revocation keeps failing, as Vault's clients request it.

use std::collections::BTreeMap;

use conclave_barrier::{NamespaceId, Transaction};
use conclave_kernel::endpoint::Context;
use conclave_kernel::{Error, ErrorCode, Kernel, Response, errors, expiration, leases, rows};
use serde_json::json;

use super::failing::{Listing, RESULTS_MAX};
use super::scope::Scope;

pub(super) async fn list(cx: &mut Context<'_>) -> Result<Response, Error> {
    if !wants_irrevocable(cx) {
        return Ok(Response::empty());
    }
    let limit = cx.request.query.get("limit").and_then(|limit| limit.parse().ok());
    let (limit, now_ms) = (limit.unwrap_or(RESULTS_MAX).min(RESULTS_MAX), cx.call.now_ms);
    let listing = Listing::collect(cx, limit, |outgoing| outgoing.is_irrevocable(now_ms)).await?;
    let mut response = Response::json(&listing)?;
    if listing.next.is_some() {
        response.warnings.push("more irrevocable leases exist; revoke these first".into());
    }
    Ok(response)
}

/// A lease counts until its credential is revoked.
pub(super) async fn count(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (counts_all, now_ms) = (!wants_irrevocable(cx), cx.call.now_ms);
    let pending = Listing::collect(cx, 0, |outgoing| counts_all || outgoing.is_irrevocable(now_ms));
    let mut counts = pending.await?.counts;
    if counts_all {
        let scope = Scope::requested(cx)?;
        count_active(cx.kernel, cx.tx, &mut counts)?;
        for child in scope.children() {
            let mut tx = cx.kernel.barrier.transaction(cx.tx.view().clone());
            if !leases::any_in(&mut tx, child.id()?)? {
                continue;
            }
            match cx.kernel.enter(&mut tx, child.id()?) {
                Err(error) if error.code == ErrorCode::Sealed => {}
                entered => entered.and_then(|()| count_active(cx.kernel, &mut tx, &mut counts))?,
            }
        }
    }
    Response::json(&json!({"lease_count": counts.values().sum::<u64>(), "counts": counts}))
}

/// Adds the active leases of the transaction's namespace, by mount accessor.
fn count_active(
    kernel: &Kernel,
    tx: &mut Transaction,
    counts: &mut BTreeMap<String, u64>,
) -> Result<(), Error> {
    let table = kernel.mounts.at(tx)?;
    for mount in table.mounts() {
        let path = expiration::lease_prefix(tx.namespace(), mount.path.trim_end_matches('/'));
        let count = tx.count(&rows::lease(&path), false).map_err(errors::from_barrier)?;
        if count > 0 {
            *counts.entry(mount.accessor.clone()).or_default() += count;
        }
    }
    Ok(())
}

fn wants_irrevocable(cx: &Context<'_>) -> bool {
    let kind = cx.request.query.get("type");
    kind.is_some_and(|kind| kind.eq_ignore_ascii_case("irrevocable"))
}

/// Retries failed revocations in the background. Only the root namespace affects others.
pub(super) fn tidy(cx: &mut Context<'_>) -> Result<Response, Error> {
    match cx.tx.namespace() {
        NamespaceId::ROOT => leases::tidy(cx.tx, cx.call.now_ms)?,
        namespace => leases::tidy_namespace(cx.kernel, namespace),
    }
    let warnings = vec![
        "Tidy operation successfully started. Any information from the operation will be printed \
         to Vault's server logs."
            .to_owned(),
    ];
    Ok(Response { warnings, goes_on: true, ..Response::empty() })
}
