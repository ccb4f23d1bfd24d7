//! Takes over the certificates and revocations that a forced promotion lost.

use std::collections::BTreeSet;

use conclave_mount::Context;
use conclave_mount::repair::{Fate, Finding, LostRow, Severity, Status};
use conclave_x509::Serial;

use crate::catalog::{self, Catalog, CatalogRecord, ISSUING};
use crate::error::Result;
use crate::fields::erasure_time;
use crate::store::revocations::{self, Shard};
use crate::store::{self, Stored, expiry};
use crate::{acme, crl};

const REVOCATIONS_PER_ENTRY: usize = 32;

pub(crate) fn row(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<()> {
    match lost.path.split_once('/').unwrap_or((lost.path, "")) {
        (store::DIRECTORY, serial) => certificate(cx, lost, serial)?,
        (revocations::DIRECTORY, _) => shard(cx, lost)?,
        (catalog::ROW, _) => issuers(cx, lost)?,
        ("acme", _) => acme::repair::row(cx, lost)?,
        ("expiry" | crl::published::DIRECTORY, _) | ("tidy", "run") => lost.ignore(),
        ("crl", _) => {
            let own = crl::State::load(cx)?.config;
            if lost.decode::<crl::State>()?.is_some_and(|old| old.config == own) {
                lost.ignore();
            }
        }
        _ => {}
    }
    Ok(())
}

/// A certificate is valid whether or not it is stored. Storing it makes it revocable by serial number.
fn certificate(cx: &mut Context<'_>, lost: &mut LostRow<'_>, serial: &str) -> Result<()> {
    lost.ignore();
    let serial = Serial::from_hex(serial).filter(|_| lost.fate == Fate::Absent);
    let Some(serial) = serial else { return Ok(()) };
    let Some(old) = Stored::read(lost.old.rows(), &serial)? else { return Ok(()) };
    if old.certificate.not_after < erasure_time(cx)? || Stored::load(cx, &serial)?.is_some() {
        return Ok(());
    }
    old.clone().save(cx)?;
    if revocations::time_of(cx, old.authority, &serial)?.is_some() {
        expiry::mark_revoked(cx, &old.certificate)?;
    }
    let consequence =
        "The certificates that only the old cluster issued are now listed, and can be revoked.";
    lost.report(Finding::new(
        Severity::Info,
        Status::Repaired,
        "certificate",
        "certs",
        consequence,
    ));
    Ok(())
}

fn shard(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<()> {
    lost.ignore();
    let (mut own, now) = (cx.load::<Shard>(lost.path)?.unwrap_or_default(), erasure_time(cx)?);
    let known = BTreeSet::from_iter(own.entries.iter().map(|it| (it.authority, &it.serial)));
    let mut missing = lost.decode::<Shard>()?.unwrap_or_default().entries;
    missing.retain(|it| it.not_after >= now && !known.contains(&(it.authority, &it.serial)));
    if missing.is_empty() {
        return Ok(());
    }
    if missing.len() > REVOCATIONS_PER_ENTRY {
        lost.again();
    }
    for mut entry in missing.into_iter().take(REVOCATIONS_PER_ENTRY) {
        let serial = Serial::new(&entry.serial);
        if let Some(stored) =
            Stored::load(cx, &serial)?.filter(|it| it.authority == entry.authority)
        {
            expiry::mark_revoked(cx, &stored.certificate)?;
        }
        entry.generation = crl::State::load(cx)?.generation;
        own.entries.push(entry);
        let consequence =
            "The old cluster revoked it, so the CRL and OCSP report it as revoked here too.";
        lost.report(Finding::access_removed(&format!("cert/{serial}"), consequence));
    }
    cx.store(lost.path, &own)?;
    // With `auto_rebuild`, only a rotation adds them to the full CRL.
    crl::rotate(cx)
}

fn issuers(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<()> {
    let (old, mut own) = (lost.decode::<CatalogRecord>()?.unwrap_or_default(), Catalog::edit(cx)?);
    let mut has_changed = false;
    for issuer in own.issuers.iter_mut().filter(|issuer| issuer.revoked_ms == 0) {
        if let Some(old) = old.issuers.iter().find(|it| it.der == issuer.der && it.revoked_ms > 0) {
            (issuer.revoked_ms, has_changed) = (old.revoked_ms, true);
            issuer.settings.usage.retain(|usage| usage != ISSUING);
            let consequence = "The old cluster revoked it, so it no longer issues here.";
            lost.report(Finding::access_removed(&format!("issuer/{}", issuer.id), consequence));
        }
    }
    if has_changed { Catalog::save(cx, &own) } else { Ok(()) }
}
