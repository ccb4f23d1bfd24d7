//! Revoked tokens. Deleting a record also ends the children and leases made since the fork.
//!
//! The sweep keeps expired tokens while a member is unreachable, so a deletion is a revocation.

use conclave_kernel::internal::clock;
use conclave_kernel::tokens::tidy::{self, TidyRequest};
use conclave_kernel::tokens::{self, TokenRecord};
use conclave_kernel::{Error, errors, leases, rows};
use conclave_lost_writes::AreaContext;
use conclave_mount::repair::{Fate, Finding, LostRow, Severity, Status};

use crate::{findings, obtained};

pub(crate) async fn repair(cx: &mut AreaContext<'_>, lost: &mut LostRow<'_>) -> Result<(), Error> {
    let Some(hash) = lost.path.strip_prefix("tokens/").and_then(rows::decode_hash) else {
        return Ok(());
    };
    lost.ignore();
    let old = lost.decode::<TokenRecord>()?;
    let Some(current) = tokens::load(cx.tx, &hash)? else {
        return old.map_or(Ok(()), |old| unknown(cx, lost, &hash, &old));
    };
    // The parent of an auth mount's tokens follows the mount table.
    if matches!(lost.fate, Fate::Absent | Fate::Deleted)
        || !current.has_accessor()
        || current.revoked_alone
    {
        return Ok(());
    }
    let barrier = &cx.kernel.barrier;
    // A token's ID can be used again after its revocation.
    let consequence = match old.filter(|old| old.created_ms == current.created_ms) {
        None => {
            obtained::with_token(cx, lost, &hash, &current).await?;
            tokens::delete(barrier, cx.tx, &hash, &current)?;
            "The old cluster revoked it, so it is revoked here too, with its children and leases."
        }
        Some(old) if old.revoked_alone => {
            tokens::revoke_alone(barrier, cx.tx, &hash, current.clone())?;
            "The old cluster revoked it, so it is revoked here too; its children stay valid."
        }
        Some(old) if current.wraps() && !old.wraps() => {
            tokens::mark_unwrapped(barrier, cx.tx, &hash, &current)?;
            "Its response was unwrapped in the old cluster."
        }
        Some(old) if lost.fate == Fate::Unchanged && old.expires_ms < current.expires_ms => {
            let expires_ms = old.expires_ms;
            leases::update_token_expiry(cx.tx, &hash, (current.expires_ms, expires_ms))?;
            tokens::put(cx.tx, &hash, &TokenRecord { expires_ms, ..current.clone() })?;
            "The old cluster shortened its TTL, which applies here too."
        }
        Some(_) => return Ok(()),
    };
    if current.lives(clock::erasure_ms_at(cx.tx, cx.now_ms)?) {
        let object = format!("auth/token/accessors/{}", current.accessor);
        lost.report(findings::repaired(&object, consequence).in_namespace(current.namespace()?.0));
    }
    Ok(())
}

/// Handles a token record that only the old cluster has. A tombstone is copied, because it revokes
/// a batch token, an OIDC sign-in or a client certificate. A live token is only reported as lost.
fn unknown(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
    hash: &[u8; 32],
    old: &TokenRecord,
) -> Result<(), Error> {
    if old.is_tombstone(clock::erasure_ms_at(cx.tx, cx.now_ms)?) {
        tokens::put(cx.tx, hash, old)?;
        let consequence = "The batch tokens, wrapping tokens and sign-ins that the old cluster ended are refused here too.";
        lost.report(findings::repaired("auth/token/revoke", consequence));
    } else if lost.fate == Fate::Absent
        && old.has_accessor()
        && old.lives(clock::erasure_ms_at(cx.tx, cx.now_ms)?)
    {
        let consequence =
            "Tokens that only the old cluster issued are invalid; their clients must log in again.";
        lost.report(Finding::new(
            Severity::Info,
            Status::Repaired,
            "token",
            "auth/token/create",
            consequence,
        ));
    }
    Ok(())
}

/// Continues the revocations by prefix that the old cluster had not finished.
pub(crate) fn repair_prefixes(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
) -> Result<(), Error> {
    lost.ignore();
    for mut order in lost.decode::<TidyRequest>()?.unwrap_or_default().orders {
        let mut pending = tidy::load(cx.tx)?.unwrap_or_default();
        order.ordered_ms = order.ordered_ms.min(lost.fork.fork_ms);
        if !pending.orders.contains(&order) {
            pending.orders.push(order);
            tidy::store(cx.tx, &pending)?;
        }
        let consequence = "The old cluster's revocations of tokens by prefix are continued here.";
        lost.report(
            findings::repaired("sys/leases/revoke-prefix", consequence).until_gone("token-tidy"),
        );
    }
    Ok(())
}

/// Revokes the tokens of a namespace that the old cluster deleted and then restored from the trash.
/// Only the time of that restore remains of the deletion. Tokens that this cluster has issued since
/// the promotion stay valid.
pub(crate) fn repair_namespace(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
) -> Result<(), Error> {
    lost.ignore();
    let table = cx.kernel.namespaces.at(cx.tx)?;
    let is_its_row = |id: &[u8]| rows::restored_namespace(id).segments == cx.row.segments;
    let namespace = table.all().find(|it| !it.removed && is_its_row(&it.id));
    let Some((namespace, restored_ms)) = namespace.zip(lost.decode::<u64>()?) else {
        return Ok(());
    };
    // A batch token can be younger than the last entry that both clusters have.
    let promoted_ms = cx.tx.view().epoch_began_ms().map_err(errors::from_ledger)?;
    let until_ms = restored_ms.min(promoted_ms.max(lost.fork.fork_ms));
    if rows::read::<u64>(cx.tx, cx.row)?.is_some_and(|own_ms| own_ms >= until_ms) {
        return Ok(());
    }
    rows::write(cx.tx, cx.row, &until_ms)?;
    tidy::request(cx.tx)?;
    let consequence = "The old cluster deleted this namespace and restored it, so its tokens from before the promotion are revoked here too.";
    let id = namespace.id()?.0;
    lost.report(findings::repaired("auth/token/accessors", consequence).in_namespace(id));
    Ok(())
}
