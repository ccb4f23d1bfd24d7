//! `sys/access/leak/`: what a leaked credential read and created, and the revocation of it all.
//!
//! A revocation keeps no state. Each request traces the history again and revokes what is still
//! active, so repeating the request resumes it on any leader.

mod credentials;
mod report;
mod scope;
mod subject;
mod trace;

use std::collections::BTreeMap;

use conclave_kernel::endpoint::Context;
use conclave_kernel::{Error, ErrorCode, Response, errors, tokens};

use crate::record::digest;
use credentials::{Found, Status};
use scope::Scope;
use subject::{LeakBody, Subject};
use trace::Trace;

/// How often one request looks again for credentials that were created while it was revoking.
const PASSES_MAX: usize = 3;

/// The most credentials that one log entry revokes.
const BATCH_CREDENTIALS: usize = 32;

pub(crate) async fn report(cx: &mut Context<'_>, body: LeakBody) -> Result<Response, Error> {
    let mut subject = Subject::new(cx, body).await?;
    let trace = Trace::new(cx.kernel, cx.call, &mut subject).await?;
    report::respond(&subject, trace, 0).await
}

pub(crate) async fn revoke(cx: &mut Context<'_>, body: LeakBody) -> Result<Response, Error> {
    let (kernel, call) = (cx.kernel, cx.call);
    // The rest of the time is for the final report.
    let deadline = kernel.ports.clock.monotonic() + call.request.time_limit / 4;
    let mut subject = Subject::new(cx, body).await?;
    let mut trace = Trace::new(kernel, call, &mut subject).await?;
    check_caller(cx, &trace)?;
    cx.progress.begin();
    let (mut revoked, mut failures) = (0, BTreeMap::<String, String>::new());
    for _ in 0..PASSES_MAX {
        let before = revoked;
        for part in &trace.parts {
            let mut active = Vec::from_iter(&part.credentials);
            active
                .retain(|it| it.status == Status::Active && !failures.contains_key(&it.record.id));
            for batch in active.chunks(BATCH_CREDENTIALS) {
                if revoked > 0 && kernel.ports.clock.monotonic() > deadline {
                    break;
                }
                revoked += revoke_batch(&part.scope, batch, &mut failures).await?;
            }
        }
        if revoked == before {
            break;
        }
        drop(trace);
        trace = Trace::new(kernel, call, &mut subject).await.map_err(errors::after_commit)?;
    }
    for found in trace.parts.iter_mut().flat_map(|part| &mut part.credentials) {
        found.error = failures.remove(&found.record.id).unwrap_or_default();
    }
    report::respond(&subject, trace, revoked).await
}

/// Returns how many credentials were revoked. One that fails does not protect the others.
async fn revoke_batch(
    scope: &Scope<'_>,
    batch: &[&Found],
    failures: &mut BTreeMap<String, String>,
) -> Result<usize, Error> {
    let (mut rest, mut revoked) = (vec![batch], 0);
    while let Some(batch) = rest.pop() {
        match (credentials::revoke(scope, batch).await, batch) {
            (Ok(()), _) => revoked += batch.len(),
            // A full disk still accepts the revocations that only delete.
            (Err(error), [_, _, ..]) if error.code == ErrorCode::DiskFull => {
                rest.extend(batch.chunks(1).rev());
            }
            (Err(error), _) if is_outage(&error) => return Err(errors::after_commit(error)),
            (Err(error), [one]) => drop(failures.insert(one.record.id.clone(), error.message)),
            (Err(_), _) => rest.extend(batch.chunks(1)),
        }
    }
    Ok(revoked)
}

/// A caller that revoked its own token could not resume.
fn check_caller(cx: &Context<'_>, trace: &Trace<'_>) -> Result<(), Error> {
    let (caller, tx) = (cx.caller()?, &mut cx.kernel.transaction());
    let (mut own, mut parent) = (vec![digest(&caller.hash)], caller.record.parent.clone());
    while let Ok(hash) = <[u8; 32]>::try_from(parent)
        && !own.contains(&digest(&hash))
    {
        own.push(digest(&hash));
        parent = tokens::load(tx, &hash)?.map(|token| token.parent).unwrap_or_default();
    }
    let all = trace.parts.iter().flat_map(|part| &part.credentials);
    let mut active = all.filter(|it| it.status == Status::Active);
    if active.any(|found| own.contains(&found.record.digest)) {
        return Err(Error::invalid(
            "this would revoke the request's own token; log in as someone else, or generate a new \
             root token",
        ));
    }
    Ok(())
}

fn is_outage(error: &Error) -> bool {
    use ErrorCode::{DiskFull, NoLeader, OutcomeUnknown, Unavailable};
    matches!(error.code, DiskFull | NoLeader | OutcomeUnknown | Unavailable)
}
