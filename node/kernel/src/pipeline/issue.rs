//! Responses whose data comes from a lease's effect, which runs after the request's entry.

use conclave_barrier::CommitOutcome;

use super::settle::Done;
use crate::call::{Call, Progress};
use crate::update::ATTEMPTS_MAX;
use crate::{Core, Error, Response, errors, wrapping};

impl Core {
    /// Runs the effect and completes the response. Only then can it be wrapped, in an entry of its own.
    pub(super) async fn finish_issue(
        &self,
        call: &Call<'_>,
        Done { mut answer, lent, .. }: Done,
        progress: &Progress,
    ) -> Result<Done, Error> {
        if let Some(lent) = lent {
            lent.fulfil(self, progress, &mut answer).await?;
        }
        if call.request.wrap.is_none() {
            return Ok(answer.into());
        }
        progress.begin();
        for _ in 0..ATTEMPTS_MAX {
            let mut tx = self.barrier.transaction(self.barrier.ledger().view());
            self.enter(&mut tx, call.place.namespace.id()?)?;
            let call = Call { now_ms: call.now_ms.max(tx.view().stamped_ms()), ..*call };
            let wrapped: Response =
                wrapping::conclude(self, &call, Ok(answer.clone()), &mut tx).await?;
            // The credential exists, so no error may claim that nothing was executed.
            let outcome = tx.commit(None).await.map_err(|_| errors::outcome_unknown())?;
            if let CommitOutcome::Applied { revision } = outcome {
                return Ok(wrapped.at(revision).into());
            }
        }
        Err(errors::outcome_unknown())
    }
}
