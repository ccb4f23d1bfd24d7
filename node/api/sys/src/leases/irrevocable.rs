//! Counts leases, and lists those whose revocation keeps failing.

use std::collections::BTreeMap;

use conclave_kernel::mounts::disabled;
use conclave_kernel::router::Context;
use conclave_kernel::{Error, Response, errors, expiration, leases, rows};
use conclave_mount::format_time;
use serde::Serialize;

const RESULTS_MAX: usize = 10_000;

pub(super) fn list(cx: &mut Context<'_>) -> Result<Response, Error> {
    if !wants_irrevocable(cx) {
        return Ok(Response::empty());
    }
    let limit = cx.request.query.get("limit").and_then(|limit| limit.parse().ok());
    let limit = limit.unwrap_or(RESULTS_MAX).min(RESULTS_MAX);
    let (shown, counts) = leases::irrevocable(cx.tx, limit)?;
    let counts = by_accessor(cx, counts)?;
    let (lease_count, here) = (counts.values().sum(), cx.tx.namespace());
    let leases: Vec<_> = shown
        .iter()
        .map(|outgoing| LeaseView {
            lease_id: outgoing.id_in(here).map(|id| id.shown().to_owned()).unwrap_or_default(),
            error: &outgoing.error,
            failures: outgoing.failures,
            next_attempt: format_time(outgoing.next_ms),
        })
        .collect();
    let more = lease_count > leases.len() as u64;
    let mut response = Response::json(&View { lease_count, counts, leases: Some(leases) })?;
    if more {
        response.warnings.push("more irrevocable leases exist; revoke these first".into());
    }
    Ok(response)
}

pub(super) fn count(cx: &mut Context<'_>) -> Result<Response, Error> {
    let counts = if wants_irrevocable(cx) {
        let (_, counts) = leases::irrevocable(cx.tx, 0)?;
        by_accessor(cx, counts)?
    } else {
        count_active(cx)?
    };
    Response::json(&View { lease_count: counts.values().sum(), counts, leases: None })
}

/// Counts active leases by mount accessor.
fn count_active(cx: &mut Context<'_>) -> Result<BTreeMap<String, u64>, Error> {
    let table = cx.kernel.mounts.at(cx.tx)?;
    let mut counts = BTreeMap::new();
    for mount in table.mounts() {
        let path = expiration::lease_prefix(cx.tx.namespace(), mount.path.trim_end_matches('/'));
        let directory = rows::lease(&path);
        let count = cx.tx.count(&directory, false).map_err(errors::from_barrier)?;
        if count > 0 {
            counts.insert(mount.accessor.clone(), count);
        }
    }
    Ok(counts)
}

fn wants_irrevocable(cx: &Context<'_>) -> bool {
    let kind = cx.request.query.get("type");
    kind.is_some_and(|kind| kind.eq_ignore_ascii_case("irrevocable"))
}

fn by_accessor(
    cx: &mut Context<'_>,
    counts: BTreeMap<[u8; 16], u64>,
) -> Result<BTreeMap<String, u64>, Error> {
    let table = cx.kernel.mounts.at(cx.tx)?;
    let named = counts.into_iter().map(|(id, count)| {
        let accessor = match table.by_id(&id) {
            Some(mount) => mount.accessor.clone(),
            None => disabled::load(cx.tx, &id)?.map(|mount| mount.accessor).unwrap_or_default(),
        };
        Ok((accessor, count))
    });
    named.collect()
}

/// Retries all failed revocations in the background.
pub(super) fn tidy(cx: &mut Context<'_>) -> Result<Response, Error> {
    leases::tidy(cx.tx, cx.call.now_ms)?;
    let warnings = vec![
        "Tidy operation successfully started. Any information from the operation will be printed \
         to Vault's server logs."
            .to_owned(),
    ];
    Ok(Response { warnings, goes_on: true, ..Response::empty() })
}

#[derive(Serialize)]
struct View<'a> {
    lease_count: u64,
    /// Keyed by mount accessor.
    counts: BTreeMap<String, u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    leases: Option<Vec<LeaseView<'a>>>,
}

#[derive(Serialize)]
struct LeaseView<'a> {
    lease_id: String,
    error: &'a str,
    failures: u32,
    next_attempt: String,
}
