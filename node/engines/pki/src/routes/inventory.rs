//! Lists of stored, revoked and expiring certificates.

use std::collections::{BTreeMap, BTreeSet};

use conclave_mount::effects::SHOWS;
use conclave_mount::fields::DurationMs;
use conclave_mount::{Context, Endpoint, EngineError, Json, Response, get, list};
use conclave_x509::{Certificate, KeyType, Serial, colon_hex};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::catalog::{Catalog, ISSUING};
use crate::error::{Cause, Result};
use crate::fields::{given, listing, now, rfc3339};
use crate::store::expiry::{self, DAY, Entry};
use crate::store::{self, Stored, revocations};

const REVOKED_PAGE_MAX: usize = 100_000;
const DETAILED_PAGE_MAX: usize = 5000;
const EXPIRING_PAGE_MAX: usize = 5000;

pub(crate) fn routes() -> impl IntoIterator<Item = Endpoint> {
    [
        list("certs/", "List the serial numbers of stored certificates.", stored).does(SHOWS),
        list(
            "certs/detailed/",
            "List stored certificates with their names and validity.",
            detailed,
        )
        .does(SHOWS),
        list("certs/revoked/", "List the serial numbers of revoked certificates.", revoked)
            .does(SHOWS),
        get("certs/expiring", "List valid certificates and issuers by expiry time.", expiring)
            .does(SHOWS),
    ]
}

async fn stored(mut cx: Context<'_>) -> Result<Response> {
    cx.list(store::DIRECTORY)
}

async fn detailed(mut cx: Context<'_>) -> Result<Response> {
    let wanted = &cx.request.page;
    let (after, limit) = (wanted.after.as_deref(), wanted.names(DETAILED_PAGE_MAX));
    let page = cx.storage().list(store::DIRECTORY, after, limit)?;
    let mut key_info = Map::new();
    for serial in page.names.iter().filter_map(|name| Serial::from_hex(name)) {
        let stored = Stored::load(&mut cx, &serial)?;
        key_info.extend(stored.map(|it| (serial.to_string(), details(&it.certificate))));
    }
    Ok(Response { has_more: page.more, ..listing(key_info)? })
}

/// As in OpenBao, only the first five DNS names are included.
fn details(certificate: &Certificate) -> Value {
    let key_type = certificate.public_key.key_type();
    let mut dns_names = certificate.alt_names().unwrap_or_default().dns;
    dns_names.truncate(5);
    json!({
        "common_name": certificate.subject.common_name(),
        "dns_names": dns_names,
        "issuer": certificate.issuer.to_string(),
        "key_bits": key_type.map_or(0, KeyType::bits),
        "key_type": key_type.map_or("unknown", KeyType::name),
        "not_after": rfc3339(certificate.not_after),
        "not_before": rfc3339(certificate.not_before),
    })
}

async fn revoked(mut cx: Context<'_>) -> Result<Response> {
    let (page, shards) = (&cx.request.page, revocations::all(&mut cx)?);
    let serials = shards.iter().flat_map(|shard| &shard.entries).map(|one| colon_hex(&one.serial));
    let serials: BTreeSet<_> = serials.filter(|serial| page.reaches(serial)).collect();
    let keys: Vec<_> = serials.iter().take(page.names(REVOKED_PAGE_MAX)).collect();
    if keys.is_empty() {
        return Err(EngineError::not_found());
    }
    Ok(Response { has_more: keys.len() < serials.len(), ..Response::json(&json!({"keys": keys}))? })
}

#[derive(Deserialize, JsonSchema)]
struct ExpiringQuery {
    /// How far to look ahead. Defaults to `30d`.
    within: Option<DurationMs>,
    /// Include the issuers that have already expired.
    expired_issuers: Option<bool>,
    /// List only the issuers that may issue certificates, and those in their chains.
    active_issuers: Option<bool>,
    /// The `next` value of the previous page.
    after: Option<String>,
    /// The page size, up to and by default 5,000.
    limit: Option<usize>,
}

#[derive(Serialize, JsonSchema)]
struct ExpiringPage {
    certificates: Vec<Expiring>,
    /// Pass it as `after` for the next page; empty on the last one.
    next: String,
}

#[derive(Serialize, JsonSchema)]
struct Expiring {
    serial_number: String,
    common_name: String,
    dns_names: Vec<String>,
    not_after: String,
    /// `not_after` in Unix seconds.
    expiration: u64,
    role: String,
    is_ca: bool,
    /// Set for an issuer of this mount.
    #[serde(skip_serializing_if = "Option::is_none")]
    issuer_id: Option<String>,
}

async fn expiring(mut cx: Context<'_>, query: ExpiringQuery) -> Result<Json<ExpiringPage>> {
    let after = given(&query.after).map(|text| Entry::parse(text).ok_or("not a value of next"));
    let after = after.transpose().field("after")?;
    let start = after.as_ref().map_or(0, |after| after.not_after).max(now(&cx));
    let period = start..=now(&cx) + query.within.map_or(30 * DAY, |within| within.0 / 1000);
    let limit = query.limit.filter(|limit| *limit > 0).unwrap_or(usize::MAX).min(EXPIRING_PAGE_MAX);

    // An imported issuer is not among the stored certificates.
    let catalog = Catalog::load(&mut cx)?;
    let issuers: BTreeMap<_, _> =
        catalog.issuers.iter().map(|one| (Entry::of(&one.own.certificate), one)).collect();
    let wanted = |entry: &Entry| {
        let is_expired_issuer = entry.not_after < start && issuers.contains_key(entry);
        (period.contains(&entry.not_after)
            || (is_expired_issuer && query.expired_issuers == Some(true)))
            && Some(entry) > after.as_ref()
            && !entry.is_revoked
            && issuers.get(entry).is_none_or(|issuer| issuer.record.revoked_ms == 0)
    };
    let (mut entries, candidates) = match query.active_issuers {
        Some(true) => (BTreeSet::new(), active_issuers(&catalog)),
        _ => (
            expiry::first(&mut cx, &period, after.as_ref(), limit + 1, wanted)?,
            issuers.keys().cloned().collect(),
        ),
    };
    entries.extend(candidates.into_iter().filter(|it| issuers.contains_key(it) && wanted(it)));

    let mut certificates = Vec::new();
    for entry in entries.iter().take(limit) {
        if let Some(issuer) = issuers.get(entry) {
            let described = describe(&issuer.own.certificate, String::new());
            certificates.push(Expiring { issuer_id: Some(issuer.record.id.clone()), ..described });
        } else if let Some(stored) = Stored::load(&mut cx, &entry.serial)? {
            certificates.push(describe(&stored.certificate, stored.role));
        }
    }
    let last = entries.iter().nth(limit - 1).filter(|_| entries.len() > limit);
    Ok(Json(ExpiringPage { certificates, next: last.map(Entry::name).unwrap_or_default() }))
}

/// Returns the chains of the issuers that may issue certificates.
fn active_issuers(catalog: &Catalog) -> Vec<Entry> {
    let issuers = catalog.issuers.iter();
    let active = issuers.filter(|it| !it.key_id.is_empty() && it.record.settings.allows(ISSUING));
    active.flat_map(|it| &it.chain).map(|link| Entry::of(&link.certificate)).collect()
}

fn describe(certificate: &Certificate, role: String) -> Expiring {
    Expiring {
        serial_number: certificate.serial.to_string(),
        common_name: certificate.subject.common_name(),
        dns_names: certificate.alt_names().unwrap_or_default().dns,
        not_after: rfc3339(certificate.not_after),
        expiration: certificate.not_after,
        role,
        is_ca: certificate.is_ca(),
        issuer_id: None,
    }
}
