//! Counting leases, and those that have ended and that their engines fail to take back.

use std::collections::BTreeMap;

use conclave_mount::format_time;
use serde::Serialize;

use crate::routes::Ask;
use crate::{Error, Response, errors, leases, rows, sweep};

/// Leases in one answer.
const SHOWN_MAX: usize = 10_000;

pub(super) fn list(ask: &mut Ask<'_>) -> Result<Response, Error> {
    if !asks_for_them(ask) {
        return Ok(Response::empty());
    }
    let limit = ask.request.query.get("limit").and_then(|limit| limit.parse().ok());
    let limit = limit.unwrap_or(SHOWN_MAX).min(SHOWN_MAX);
    let (shown, counts) = leases::irrevocable(ask.tx, limit)?;
    let counts = by_accessor(ask, counts)?;
    let (lease_count, here) = (counts.values().sum(), ask.tx.namespace());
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
    let mut answer = Response::json(&View { lease_count, counts, leases: Some(leases) })?;
    if more {
        answer.warnings.push("more irrevocable leases exist; revoke these first".into());
    }
    Ok(answer)
}

pub(super) fn count(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let counts = if asks_for_them(ask) {
        let (_, counts) = leases::irrevocable(ask.tx, 0)?;
        by_accessor(ask, counts)?
    } else {
        living(ask)?
    };
    Response::json(&View { lease_count: counts.values().sum(), counts, leases: None })
}

/// How many leases live, by the accessors of their mounts.
fn living(ask: &mut Ask<'_>) -> Result<BTreeMap<String, u64>, Error> {
    let table = ask.core.mounts.at(ask.tx)?;
    let mut counts = BTreeMap::new();
    for mount in table.mounts() {
        let path = leases::place_in(ask.tx.namespace(), mount.path.trim_end_matches('/'));
        let directory = rows::lease(&path);
        let count = ask.tx.count(&directory, false).map_err(errors::from_barrier)?;
        if count > 0 {
            counts.insert(mount.accessor.clone(), count);
        }
    }
    Ok(counts)
}

fn asks_for_them(ask: &Ask<'_>) -> bool {
    let kind = ask.request.query.get("type");
    kind.is_some_and(|kind| kind.eq_ignore_ascii_case("irrevocable"))
}

fn by_accessor(
    ask: &mut Ask<'_>,
    counts: BTreeMap<[u8; 16], u64>,
) -> Result<BTreeMap<String, u64>, Error> {
    let table = ask.core.mounts.at(ask.tx)?;
    let named = counts.into_iter().map(|(id, count)| {
        let accessor = match table.by_id(&id) {
            Some(mount) => mount.accessor.clone(),
            None => sweep::removed(ask.tx, &id)?.map(|mount| mount.accessor).unwrap_or_default(),
        };
        Ok((accessor, count))
    });
    named.collect()
}

/// Has everything that failed tried again behind the answer.
pub(super) fn tidy(ask: &mut Ask<'_>) -> Result<Response, Error> {
    leases::tidy(ask.tx, ask.call.now_ms)?;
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
    /// By the accessors of their mounts.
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
