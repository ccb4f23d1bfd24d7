//! Completes responses that contain an external credential, which is created after the commit.

use conclave_barrier::{CommitOutcome, Transaction};

use super::Execution;
use super::commit::{Outcome, commit};
use super::retry::{Interrupt, WriteLock};
use crate::call::Call;
use crate::engine_call::FollowUp;
use crate::transaction::ATTEMPTS_MAX;
use crate::{Error, Response, errors, wrapping};

/// Commits the lease, creates its credential and completes the response. Only then can the response
/// be wrapped, in a separate log entry.
pub(super) async fn commit_and_issue(
    run: &Execution<'_>,
    call: &Call<'_>,
    result: Result<Response, Error>,
    tx: Transaction,
    follow_up: FollowUp,
    lock: &mut WriteLock<'_>,
) -> Result<Outcome, Interrupt> {
    let &Execution { kernel, progress, .. } = run;
    let Outcome { mut response, pending_lease, .. } =
        commit(run, call, result, tx, follow_up).await?;
    lock.release();
    if let Some(pending_lease) = pending_lease {
        pending_lease.fulfil(kernel, progress, run.computed, &mut response).await?;
    }
    if call.request.wrap.is_none() {
        return Ok(response.into());
    }
    progress.begin();
    for _ in 0..ATTEMPTS_MAX {
        let mut tx = kernel.transaction();
        kernel.enter(&mut tx, call.location.namespace.id()?)?;
        let call = Call { now_ms: call.now_ms.max(tx.view().stamped_ms()), ..*call };
        let wrapped: Response =
            wrapping::wrap_if_requested(kernel, &call, Ok(response.clone()), &mut tx).await?;
        // The credential exists, so no error may claim that nothing was executed.
        let outcome = tx.commit(None).await.map_err(|_| errors::outcome_unknown())?;
        if let CommitOutcome::Applied { revision } = outcome {
            return Ok(wrapped.at(revision).into());
        }
    }
    Err(errors::outcome_unknown().into())
}
