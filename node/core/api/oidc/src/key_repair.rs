//! Keeps the tokens verifiable that the other half of a forced promotion signed. Key IDs are random,
//! so the two halves' keys cannot be confused.

use conclave_kernel::{Error, errors};
use conclave_lost_writes::{Area, AreaContext};
use conclave_mount::internal::three_way;
use conclave_mount::repair::{Fate, Finding, LostRow, Remedy, Severity, Status};
use serde_json::{Value, json};

use crate::signing_key::{KeyRecord, PairRecord, RETIRED_MAX, private_row};
use crate::store;

/// The repairs of named keys and their private keys.
pub fn key_repairs() -> Vec<Area> {
    let private_keys = Area::new("oidc/private-keys", |_, lost| {
        lost.ignore();
        Ok(())
    });
    vec![Area::new("oidc/keys", repair), private_keys]
}

fn repair(cx: &mut AreaContext<'_>, lost: &mut LostRow<'_>) -> Result<(), Error> {
    lost.ignore();
    let name = lost.path.rsplit('/').next().unwrap_or_default();
    let (object, ours) =
        (format!("identity/oidc/key/{name}"), store::load::<KeyRecord>(cx.tx, name)?);
    let open = |severity, kind: &str, text: &str| {
        Finding::new(severity, Status::NeedsOperator, kind, &object, text)
    };
    let Some(theirs) = lost.decode::<KeyRecord>()? else {
        if ours.is_some() && lost.fate != Fate::Deleted {
            let text = "The old cluster deleted this key, but its tokens verify again.";
            let remedy = Remedy::Delete(object.clone());
            lost.report(open(Severity::Critical, "oidc-key", text).remedy(remedy));
        }
        return Ok(());
    };
    let base = lost.decode_base::<KeyRecord>()?;
    if lost.fate == Fate::Deleted {
        let text = "This cluster deleted the key, so the old cluster's tokens do not verify.";
        lost.report(open(Severity::Info, "oidc-key", text));
        return Ok(());
    }
    let unused = || KeyRecord { signing: None, next: None, retired: Vec::new(), ..theirs.clone() };
    let mut ours = ours.unwrap_or_else(unused);
    if ours.signing.is_none() {
        adopt_private_keys(cx, lost, &mut ours, &theirs)?;
    }
    let has_room = publish(cx.now_ms, lost, &mut ours, &theirs)?;
    lost.report(if has_room {
        let text = "The old cluster's public keys are published until its tokens expire.";
        Finding::new(Severity::Info, Status::Repaired, "oidc-key", &object, text)
    } else {
        open(
            Severity::Warning,
            "oidc-key",
            "The key has no room for the old cluster's public keys.",
        )
    });
    let is_withdrawn = |own: &PairRecord| {
        let was_shared = base.as_ref().is_some_and(|base| base.signing.as_ref() == Some(own))
            || theirs.retired.iter().any(|pair| pair.id == own.id);
        was_shared && theirs.published(cx.now_ms).all(|pair| pair.id != own.id)
    };
    if ours.signing.as_ref().is_some_and(is_withdrawn) {
        let text = "The old cluster withdrew the key pair that this cluster signs with.";
        let remedy = Remedy::write(format!("{object}/rotate"), [("verification_ttl", 0)]);
        lost.report(open(Severity::Critical, "oidc-key-rotation", text).remedy(remedy));
    }
    let fork = lost.decode_fork::<KeyRecord>()?.as_ref().map_or(Value::Null, settings);
    let (old, current) = (settings(&theirs), settings(&ours));
    let differences = three_way::compare(&fork, &old, &current);
    if !differences.is_empty() {
        let text = "The key had other settings or allowed other clients in the old cluster.";
        let finding = open(Severity::Warning, "oidc-key-settings", text);
        let write = |fields| Remedy::Write(object.clone(), fields);
        lost.report(three_way::advise_write(finding, &differences, write));
    }
    store::put(cx.tx, name, &ours)
}

/// Takes over the pairs of a key that this cluster has never used.
fn adopt_private_keys(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
    ours: &mut KeyRecord,
    theirs: &KeyRecord,
) -> Result<(), Error> {
    for pair in theirs.signing.iter().chain(&theirs.next) {
        let row = lost.old.rows().get(&private_path(pair))?;
        let row = row.ok_or_else(|| Error::internal("a lost key pair has no private key"))?;
        cx.tx.put(&private_row(&pair.id), row.value).map_err(errors::from_barrier)?;
    }
    (ours.signing, ours.next) = (theirs.signing.clone(), theirs.next.clone());
    ours.next_rotation_ms = theirs.next_rotation_ms;
    Ok(())
}

/// Adds the pairs that only the old cluster signed with, as retired ones. Returns whether all fit.
fn publish(
    now_ms: u64,
    lost: &mut LostRow<'_>,
    ours: &mut KeyRecord,
    theirs: &KeyRecord,
) -> Result<bool, Error> {
    let signing = theirs.signing.clone().map(|pair| {
        let ttl_ms = theirs.verification_ttl_ms.max(pair.token_ttl_ms_max);
        PairRecord { expires_ms: now_ms.saturating_add(ttl_ms), ..pair }
    });
    for pair in signing.into_iter().chain(theirs.retired.iter().rev().cloned()) {
        let is_active = ours.signing.iter().chain(&ours.next).any(|own| own.id == pair.id);
        if is_active || lost.old.fate(&private_path(&pair))? != Fate::Absent {
            continue;
        }
        if let Some(own) = ours.retired.iter_mut().find(|own| own.id == pair.id) {
            own.expires_ms = own.expires_ms.min(pair.expires_ms);
        } else if now_ms < pair.expires_ms {
            // The key's next rotation needs room too.
            if ours.retired.len() + 1 >= RETIRED_MAX {
                return Ok(false);
            }
            ours.retired.push(pair);
        }
    }
    Ok(true)
}

/// Returns the key's settings as the body of its write.
fn settings(key: &KeyRecord) -> Value {
    json!({
        "algorithm": key.algorithm().name(),
        "rotation_period": key.rotation_period_ms / 1000,
        "verification_ttl": key.verification_ttl_ms / 1000,
        "allowed_client_ids": key.allowed_client_ids,
    })
}

fn private_path(pair: &PairRecord) -> String {
    format!("oidc/private-keys/{}", pair.id)
}
