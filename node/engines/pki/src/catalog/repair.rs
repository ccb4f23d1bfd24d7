//! Keeps the issuers and keys that the other half of a forced promotion added, so that their
//! certificates have a CRL and OCSP. They issue nothing until an operator allows it.

use conclave_mount::Context;
use conclave_mount::internal::three_way;
use conclave_mount::lost_value::{self, LostValue};
use conclave_mount::repair::{Fate, Finding, LostRow, Remedy, Severity, Status, Which};
use conclave_x509::Certificate;
use serde_json::{Value, json};

use super::record::{PrivateKeyRecord, key_row};
use super::{Catalog, CatalogRecord, ISSUING, IssuerRecord, deleted};
use crate::error::{Cause, Result};

/// Repairs the catalog, with its private keys.
pub(crate) fn catalog(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<()> {
    let Some(theirs) = lost.decode::<CatalogRecord>()? else { return Ok(()) };
    lost.ignore();
    let (ours, base) = (Catalog::edit(cx)?, lost.decode_fork::<CatalogRecord>()?);
    let base = base.or_else(|| (lost.fate == Fate::Absent).then(CatalogRecord::default));
    let mut added = CatalogRecord::default();
    for mut key in theirs.keys.iter().cloned() {
        let mut known = ours.keys.iter().chain(base.iter().flat_map(|base| &base.keys));
        let row = key_row(&key.id);
        if known.all(|own| own.public_key != key.public_key)
            && lost.old.fate(&row)? == Fate::Absent
            && let Some(mut private) = lost.old.rows().load::<PrivateKeyRecord>(&row)?
            && claim(cx, &key.id)?
        {
            // No backup that this cluster has taken so far has the key.
            private.created_ms = cx.wall_time_ms();
            cx.store(&row, &private)?;
            if ours.keys.iter().any(|own| own.name == key.name) {
                key.name.clear();
            }
            let (object, text) = (format!("key/{}", key.id), "The old cluster's key was adopted.");
            lost.report(Finding::new(Severity::Info, Status::Repaired, "pki-key", object, text));
            added.keys.push(key);
        }
    }
    for issuer in theirs.issuers.iter().filter(|issuer| find(&ours, issuer).is_none()) {
        // Without a base, only a new key proves that this cluster did not delete the issuer.
        let has_new_key = key_id(&added, issuer)?.is_some();
        if base.as_ref().map_or(has_new_key, |base| find(base, issuer).is_none())
            && claim(cx, &issuer.id)?
        {
            added.issuers.push(adopt(lost, &ours, issuer.clone()));
        } else if base.is_none() {
            lost.report(finding(Severity::Warning, issuer, NOT_ADOPTED));
        }
    }
    report_changes(lost, &ours, &theirs, base.as_ref())?;
    keep_urls(cx, lost, &ours, &theirs, base.as_ref())?;
    if added.keys.is_empty() && added.issuers.is_empty() {
        return Ok(());
    }
    deleted::restore(cx, added)
}

/// Offers the changed URLs for a restore.
fn keep_urls(
    cx: &mut Context<'_>,
    lost: &mut LostRow<'_>,
    ours: &CatalogRecord,
    theirs: &CatalogRecord,
    base: Option<&CatalogRecord>,
) -> Result<()> {
    let settings = |it: &CatalogRecord| [json!(it.urls), json!(it.cluster)];
    let forks = base.map_or([Value::Null, Value::Null], settings);
    let (olds, currents, now_ms) = (settings(theirs), settings(ours), cx.request.now_ms);
    for (index, path) in ["config/urls", "config/cluster"].into_iter().enumerate() {
        let (fork, old, current) = (&forks[index], &olds[index], &currents[index]);
        let differences = three_way::compare(fork, old, current);
        if differences.is_empty() {
            continue;
        }
        let mut value = LostValue::settings("configuration", "", old.to_string());
        value.fork = base.map(|_| fork.to_string().into());
        value.keep(cx.storage(), path, now_ms)?;
        let found = lost_value::restorable(path, "The old cluster had other URLs.", true);
        lost.report(match current == fork {
            true => found,
            false => three_way::advise_merge(found, Which::Newest, &differences, false),
        });
    }
    Ok(())
}

/// Records the adoption of a key or issuer, and returns whether it is the first. A node with a
/// longer log must not bring back one that was deleted since.
fn claim(cx: &mut Context<'_>, id: &str) -> Result<bool> {
    let row = format!("repaired/{id}");
    let is_first = !cx.storage().contains(&row)?;
    cx.store(&row, &()).map(|()| is_first)
}

fn adopt(lost: &mut LostRow<'_>, ours: &CatalogRecord, mut issuer: IssuerRecord) -> IssuerRecord {
    let remedy = set_usage(&issuer);
    lost.report(finding(Severity::Warning, &issuer, ADOPTED).remedy(remedy));
    let settings = &mut issuer.settings;
    settings.usage.retain(|usage| usage != ISSUING);
    if ours.issuers.iter().any(|own| own.settings.issuer_name == settings.issuer_name) {
        settings.issuer_name.clear();
    }
    issuer
}

/// Reports deleted issuers and changed settings.
fn report_changes(
    lost: &mut LostRow<'_>,
    ours: &CatalogRecord,
    theirs: &CatalogRecord,
    base: Option<&CatalogRecord>,
) -> Result<()> {
    let before = base.unwrap_or(ours);
    for issuer in before.issuers.iter().filter(|issuer| find(ours, issuer).is_some()) {
        let key = key_id(before, issuer)?;
        let keeps_key = key.is_none() || key_id(theirs, issuer)?.is_some();
        if let Some(other) = find(theirs, issuer).filter(|_| keeps_key) {
            let fork = json!(base.map(|_| &issuer.settings));
            let current = json!(find(ours, issuer).map(|own| &own.settings));
            let old = json!(other.settings);
            let differences = three_way::compare(&fork, &old, &current);
            if !differences.is_empty() {
                let path = format!("issuer/{}", issuer.id);
                let found = finding(Severity::Warning, issuer, CHANGED);
                let patch = |fields| Remedy::Patch(path, fields);
                lost.report(three_way::advise_write(found, &differences, patch));
            }
        } else if base.is_some()
            || key.map(|id| lost.old.fate(&key_row(id))).transpose()? != Some(Fate::Absent)
        {
            let remedy = Remedy::Delete(format!("issuer/{}", issuer.id));
            lost.report(finding(Severity::Critical, issuer, DELETED).remedy(remedy));
        }
    }
    let settings = |catalog: &CatalogRecord| {
        [
            ("config/issuers", catalog.default_issuer.clone().into_bytes()),
            ("config/issuers", vec![catalog.default_follows_latest_issuer.into()]),
            ("config/keys", catalog.default_key.clone().into_bytes()),
        ]
    };
    for ((object, old), (_, new)) in settings(before).into_iter().zip(settings(theirs)) {
        if old != new {
            let text = "The old cluster had other settings. Check them, and repeat its change.";
            let found =
                Finding::new(Severity::Warning, Status::NeedsOperator, "config", object, text);
            lost.report(found.remedy(Remedy::Read(object.to_string())));
        }
    }
    Ok(())
}

fn find<'a>(catalog: &'a CatalogRecord, issuer: &IssuerRecord) -> Option<&'a IssuerRecord> {
    catalog.issuers.iter().find(|own| own.der == issuer.der)
}

fn key_id<'a>(catalog: &'a CatalogRecord, issuer: &IssuerRecord) -> Result<Option<&'a str>> {
    let certificate = Certificate::from_der(&issuer.der).internal()?;
    Ok(catalog.key_for(&certificate.public_key).map(|key| key.id.as_str()))
}

fn finding(severity: Severity, issuer: &IssuerRecord, text: &str) -> Finding {
    let object = format!("issuer/{}", issuer.id);
    Finding::new(severity, Status::NeedsOperator, "pki-issuer", object, text)
}

fn set_usage(IssuerRecord { id, settings, .. }: &IssuerRecord) -> Remedy {
    Remedy::patch(format!("issuer/{id}"), "usage", settings.usage.join(","))
}

const ADOPTED: &str = "The old cluster's issuer was adopted for CRLs and OCSP. It issues no \
    certificates until you allow that.";
const NOT_ADOPTED: &str = "This cluster lacks an issuer of the old cluster. Unless it was deleted \
    here, import its certificate again.";
const CHANGED: &str = "The issuer had another usage, name or other settings in the old cluster.";
const DELETED: &str = "The old cluster lacked this issuer or its key. Unless it was added after the \
    promotion, it was deleted there, and it issues certificates again.";
