//! Keeps the CA keys that the other half of a forced promotion added. Hosts may trust them already.

use conclave_mount::repair::{Fate, Finding, LostRow, Remedy, Severity, Status};
use conclave_mount::{Context, EngineError, ErrorCode};

use crate::ca::{self, CaRecord};
use crate::issuers;

/// Repairs `config/ca` or `issuers/ID`. An adopted key has no name and is not the default, so no
/// role signs with it.
pub(crate) fn issuer(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<(), EngineError> {
    lost.ignore();
    report_deletion(cx, lost)?;
    let Some(mut record) = lost.decode::<CaRecord>()? else { return Ok(()) };
    let (id, name) = (record.id(), std::mem::take(&mut record.name));
    // No backup that this cluster has taken so far has the key.
    record.created_ms = cx.wall_time_ms();
    // A write would undo this cluster's own choice of the default or the name.
    let is_set_here = lost.fate == Fate::Deleted
        || lost.fate != Fate::Unchanged && cx.storage().contains(lost.path)?;
    let remedy = match lost.path {
        _ if is_set_here => Remedy::Read(format!("issuer/{id}")),
        ca::ROW => Remedy::write("config/issuers", [("default", &id)]),
        _ => Remedy::write(format!("issuer/{id}"), [("issuer_name", &name)]),
    };
    // A node with a longer log must not bring back an adopted key that was deleted since.
    let marker = format!("repaired/{id}");
    let (text, remedy) = match issuers::find(cx, &id)? {
        Some((_, own)) if lost.path != ca::ROW && own.name == name => return Ok(()),
        Some(_) => ("This CA key was the old cluster's default, or had another name.", remedy),
        None if cx.storage().contains(&marker)? => return Ok(()),
        None if may_be_destroyed(lost, &record)? => (NOT_ADOPTED, Remedy::ExportOldData),
        None => match issuers::add(cx, &record) {
            Err(error) if error.code == ErrorCode::InvalidRequest => {
                (NOT_ADOPTED, Remedy::ExportOldData)
            }
            added => added.and_then(|()| cx.store(&marker, &())).map(|()| (ADOPTED, remedy))?,
        },
    };
    lost.report(finding(Severity::Warning, &id, text).remedy(remedy));
    Ok(())
}

/// Whether this cluster may have had the key. A change of the default moves keys between rows.
fn may_be_destroyed(lost: &mut LostRow<'_>, record: &CaRecord) -> Result<bool, EngineError> {
    let is_changed = |fate| matches!(fate, Fate::Rewritten | Fate::Deleted);
    Ok(is_changed(lost.old.fate(&issuers::row(record))?)
        || lost.old.is_lost(ca::ROW)? && is_changed(lost.old.fate(ca::ROW)?))
}

fn report_deletion(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<(), EngineError> {
    let is_shared = matches!(lost.fate, Fate::Unchanged | Fate::Rewritten);
    let Some(own) = cx.load::<CaRecord>(lost.path)?.filter(|_| is_shared) else { return Ok(()) };
    let (id, old) = (own.id(), lost.old.rows());
    if !old.contains(&issuers::row(&own))?
        && old.load::<CaRecord>(ca::ROW)?.is_none_or(|default| default.id() != id)
    {
        let text = "The old cluster deleted or replaced this CA key, but it still signs.";
        let remedy = Remedy::Delete(format!("issuer/{id}"));
        lost.report(finding(Severity::Critical, &id, text).remedy(remedy));
    }
    Ok(())
}

fn finding(severity: Severity, id: &str, text: &str) -> Finding {
    Finding::new(severity, Status::NeedsOperator, "ssh-ca", format!("issuer/{id}"), text)
}

const ADOPTED: &str = "The old cluster's CA key was adopted, but no role signs with it yet.";
const NOT_ADOPTED: &str = "The old cluster's CA key was not adopted: this cluster may have deleted \
    it, or cannot add it. Hosts that trust only that key refuse new certificates.";
