//! Rekeys an unsealed namespace. The old shares then open only earlier backups.
//!
//! Without verification, the new shares take effect before the response, which is therefore kept.
//! With verification, they take effect once a threshold of them is submitted.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use conclave_barrier::{NamespaceId, Transaction};
use conclave_kernel::endpoint::Context;
use conclave_kernel::ids::format_uuid;
use conclave_kernel::internal::namespace_rekey_response;
use conclave_kernel::key_ceremonies::RekeyProgress;
use conclave_kernel::namespaces::{NewShares, ShareRecord};
use conclave_kernel::{Error, Kernel, Response, rows};

use super::seal::{discard_response, is_sealed, sealable};
use super::shares::{self, Submission};
use crate::kept_response::{KEPT, KeptResponse};
use crate::key_shares::{SubmitBody, secret_json};
use crate::rekey::{KeysView, StartBody, StatusView, VerificationView, Verified};

pub(super) fn read_progress(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (namespace, seal) = sealable(cx)?;
    show(cx, namespace.id()?, &seal)
}

/// Replaces any attempt in progress.
pub(super) fn start(cx: &mut Context<'_>, body: StartBody) -> Result<Response, Error> {
    let (plan, (namespace, seal)) = (body.plan()?, sealable(cx)?);
    if is_sealed(cx, &namespace)? {
        return Err(Error::invalid("the namespace is sealed; unseal it first"));
    }
    let (kernel, id) = (cx.kernel, namespace.id()?);
    // Validate the share count and threshold before any share is submitted.
    kernel.operator.split(&[0; 32], plan.shares, plan.threshold)?;
    let (nonce, old) = (format_uuid(&kernel.ports.random()), seal.clone());
    let new = NewShares { nonce, plan, old, handed_out: None, came_back: false };
    kernel.namespaces.plan_shares(id, Some(new));
    show(cx, id, &seal)
}

pub(super) fn cancel(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (namespace, _) = sealable(cx)?;
    cx.kernel.namespaces.plan_shares(namespace.id()?, None);
    Ok(Response::empty())
}

/// Accepts a current share. The last one generates the new shares.
pub(super) fn submit(cx: &mut Context<'_>, body: SubmitBody) -> Result<Response, Error> {
    let (share, nonce) = body.share_and_nonce()?;
    let (namespace, seal) = sealable(cx)?;
    let (kernel, id) = (cx.kernel, namespace.id()?);
    if let Some(kept) = kept_response(cx.tx, id)?.filter(|kept| kept.is_for(&nonce)) {
        return kept.fetch(cx, &nonce, share);
    }
    let new =
        planned(cx, id, &seal).filter(|new| is_same(&new.nonce, &nonce)).ok_or_else(|| {
            Error::invalid(
                "no rekey with this nonce is in progress; start one at 'rotate/root/init'",
            )
        })?;
    if new.handed_out.is_some() {
        return Err(Error::invalid(
            "the new shares were already generated; submit them at 'rotate/root/verify'",
        ));
    }
    let (secret, old_key) = match shares::submit(kernel, id, &seal, share)? {
        Submission::Progress(_) => return show(cx, id, &seal),
        Submission::Secret(secret, key) => (secret, key),
    };
    discard_response(cx.tx, id)?;
    let required = small(seal.threshold as usize);
    let (seal, new_shares) = shares::split(kernel, new.plan, id, &secret)?;
    let mut progress =
        RekeyProgress { nonce, required, plan: new.plan, new_shares, ..RekeyProgress::default() };
    if new.plan.verify {
        progress.verification_nonce = format_uuid(&kernel.ports.random());
        let handed_out = Some((progress.verification_nonce.clone(), seal));
        kernel.namespaces.plan_shares(id, Some(NewShares { handed_out, ..new }));
        return KeysView::response(&progress.nonce, &progress);
    }
    kernel.namespaces.at(cx.tx)?.change(cx.tx, &namespace.id, |one| one.seal = Some(seal))?;
    let mut response = KeysView::response(&progress.nonce, &progress)?;
    if let Some(kept) = KeptResponse::new(kernel, &old_key, &progress, &response)? {
        rows::write(cx.tx, &namespace_rekey_response(id), &kept)?;
        response.warnings.push(KEPT.into());
    }
    Ok(response)
}

/// Accepts a new share. The last one activates the new shares, and can be retried.
pub(super) fn verify(cx: &mut Context<'_>, body: SubmitBody) -> Result<Response, Error> {
    let (share, nonce) = body.share_and_nonce()?;
    let (namespace, seal) = sealable(cx)?;
    let (kernel, id) = (cx.kernel, namespace.id()?);
    if let Some(kept) = kept_response(cx.tx, id)?.filter(|kept| kept.is_for(&nonce)) {
        if let Some(progress) = kept.confirm(cx, &nonce, share)? {
            return Ok(progress);
        }
        discard_response(cx.tx, id)?;
        return secret_json(&Verified { nonce: &nonce, complete: true });
    }
    let unknown = || {
        Error::invalid(
            "no rekey verification with this nonce is in progress; start at 'rotate/root/init'. \
             If a response was lost, keep both sets of shares: either may be in effect",
        )
    };
    let attempt = kernel.namespaces.planned_shares(id).ok_or_else(unknown)?;
    let handed_out = attempt.handed_out.clone().filter(|(known, _)| is_same(known, &nonce));
    let (_, new) = handed_out.ok_or_else(unknown)?;
    if seal == new {
        return secret_json(&Verified { nonce: &nonce, complete: true });
    }
    if seal != attempt.old {
        return Err(unknown());
    }
    if !attempt.came_back {
        if let Submission::Progress(_) = shares::submit(kernel, id, &new, share)? {
            return VerificationView::response(&progress(cx, id, &seal), true);
        }
        kernel.namespaces.plan_shares(id, Some(NewShares { came_back: true, ..attempt }));
    }
    kernel.namespaces.at(cx.tx)?.change(cx.tx, &namespace.id, |one| one.seal = Some(new))?;
    secret_json(&Verified { nonce: &nonce, complete: true })
}

/// Deletes the kept responses in a backup that the running cluster has deleted since, so that a
/// restore in place does not let old shares fetch them again.
pub fn discard_used_responses(replaced: &Kernel, restored: &mut Transaction) -> Result<(), Error> {
    let mut tx = replaced.transaction();
    let table = replaced.namespaces.at(&mut tx)?;
    for namespace in table.below("").filter(|namespace| namespace.seal.is_some()) {
        let id = namespace.id()?;
        if kept_response(restored, id)? != kept_response(&mut tx, id)? {
            discard_response(restored, id)?;
        }
    }
    Ok(())
}

fn kept_response(tx: &mut Transaction, id: NamespaceId) -> Result<Option<KeptResponse>, Error> {
    rows::read(tx, &namespace_rekey_response(id))
}

/// The attempt under way, unless the shares were replaced since it began.
fn planned(cx: &Context<'_>, id: NamespaceId, seal: &ShareRecord) -> Option<NewShares> {
    cx.kernel.namespaces.planned_shares(id).filter(|new| new.old == *seal)
}

fn show(cx: &mut Context<'_>, id: NamespaceId, seal: &ShareRecord) -> Result<Response, Error> {
    let is_kept = kept_response(cx.tx, id)?.is_some();
    StatusView::response(&progress(cx, id, seal), true, is_kept)
}

fn progress(cx: &Context<'_>, id: NamespaceId, seal: &ShareRecord) -> RekeyProgress {
    let required = small(seal.threshold as usize);
    let idle = RekeyProgress { required, ..RekeyProgress::default() };
    let Some(NewShares { nonce, plan, handed_out, .. }) = planned(cx, id, seal) else {
        return idle;
    };
    let given = cx.kernel.namespaces.submit_share(id, None, |given| (small(given.len()), false));
    let begun = RekeyProgress { nonce, plan, given, ..idle };
    let Some((verification_nonce, _)) = handed_out else { return begun };
    RekeyProgress { given: required, verified: given, verification_nonce, ..begun }
}

fn small(number: usize) -> u8 {
    u8::try_from(number).unwrap_or(u8::MAX)
}

fn is_same(known: &str, given: &str) -> bool {
    verify_slices_are_equal(known.as_bytes(), given.as_bytes()).is_ok()
}
