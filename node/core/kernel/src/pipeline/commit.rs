//! Commits a request's writes, token use and idempotency record in one log entry.

use conclave_barrier::{CommitOutcome, Transaction};

use super::retry::Interrupt;
use super::{Execution, use_count};
use crate::call::Call;
use crate::control_group::{self, HeldRequest};
use crate::engine_call::FollowUp;
use crate::engine_host::jobs;
use crate::leases::{self, PendingLease};
use crate::mounts::BuiltIn;
use crate::routing::Target;
use crate::{Error, ErrorCode, Response, idempotency, txn};

/// Ends an attempt. A read needs no log entry unless it is wrapped or counts a token use.
pub(super) async fn commit_if_needed(
    run: &Execution<'_>,
    call: &Call<'_>,
    target: &Target,
    result: Result<Response, Error>,
    tx: Transaction,
    follow_up: FollowUp,
) -> Result<Outcome, Interrupt> {
    let is_wrapped = result.as_ref().is_ok_and(|response| response.wrap_info.is_some());
    if !follow_up.is_read || is_wrapped || use_count::is_due(target, call.permit) {
        // Boxed, because every read would otherwise allocate, copy and wipe room for this future.
        return Box::pin(commit(run, call, result, tx, follow_up)).await;
    }
    let response = result?;
    if !tx.is_empty() {
        return Err(Error::internal("a read-only operation wrote to storage").into());
    }
    Ok(response.at(tx.view().revision()).into())
}

/// Commits the request's writes, then runs the job that its engine scheduled.
///
/// A request with an idempotency ID goes through the log even if it fails or writes nothing: only
/// the state machine knows whether it ran before, in which case the first response is returned if
/// the caller is still authorized.
pub(super) async fn commit(
    run: &Execution<'_>,
    call: &Call<'_>,
    response: Result<Response, Error>,
    mut tx: Transaction,
    follow_up: FollowUp,
) -> Result<Outcome, Interrupt> {
    let &Execution { kernel, progress, .. } = run;
    let is_incomplete =
        follow_up.effect.is_some() || follow_up.released.is_some() || follow_up.awaits_data();
    let FollowUp { pending_lease, effect, released, commits_error, is_read, .. } = follow_up;
    if released.is_some() {
        call.begin_outside_call(kernel, &[]).await?;
    }
    let tag = match is_incomplete && response.is_ok() {
        true => idempotency::tag(&kernel.barrier, call, &Err(effect_not_recorded())),
        false => idempotency::tag(&kernel.barrier, call, &response),
    };
    if response.is_err() && !commits_error {
        tx = kernel.barrier.transaction(tx.view().clone());
    }
    use_count::charge(kernel, call.permit, response.is_ok(), &mut tx)?;
    if tag.is_none() && tx.is_empty() {
        return Ok(response?.at(tx.view().revision()).into());
    }
    if tag.is_some() && !idempotency::open_key(&kernel.barrier, call.request).await? {
        return Err(Interrupt::Retry);
    }
    progress.begin();
    let outcome = tx.commit(tag).await;
    progress.end();
    let outcome = outcome.map_err(|error| idempotency::commit_error(call, error))?;
    let is_replay = matches!(outcome, CommitOutcome::Replayed { .. });
    // A read that fails now, such as a decryption with a trimmed key, must not succeed as a replay.
    let failed_read = || response.as_ref().err().filter(|_| is_read).cloned();
    let denial =
        is_replay.then(|| call.permit.replay_denial(&response).or_else(failed_read)).flatten();
    let fresh = response.as_ref().ok().filter(|_| is_replay).and_then(|it| it.data.clone());
    let response = idempotency::conclude(outcome, call.request, response);
    if let Some(denial) = denial
        && !matches!(&response, Ok(Some(stored)) if reveals_nothing(stored))
    {
        return Err(denial.into());
    }
    let mut response = response?.ok_or(Interrupt::Retry)?;
    if is_replay {
        let namespace = call.location.namespace.id()?;
        Box::pin(leases::check_replay(kernel, namespace, &response)).await?;
        let (quotas, second_factor) = (&run.pipeline.quotas, run.pipeline.second_factor);
        let check = txn::check_replay(kernel, quotas, second_factor, call, response, fresh);
        return Ok(Box::pin(check).await?.into());
    }
    if let Some(job) = effect {
        progress.begin();
        // The job is already committed, so no error may claim that nothing was executed.
        run.computed.set_acted();
        let reply = Box::pin(jobs::run(kernel, job)).await?;
        response.data = reply.filter(|_| call.request.wrap.is_none()).or(response.data);
    }
    Ok(Outcome { response, pending_lease, released })
}

/// Whether a stored response is empty, or only reports that the request awaits approval.
fn reveals_nothing(stored: &Response) -> bool {
    let is_empty = stored.data.is_none() && stored.auth.is_none() && stored.wrap_info.is_none();
    is_empty || control_group::is_held(stored)
}

/// The error that a retry receives if the request's result was only known after its commit.
fn effect_not_recorded() -> Error {
    Error::new(
        ErrorCode::Conflict,
        "this request was already accepted and changes an outside system; read the current state, \
         or send it again as a new request",
    )
}

/// The result of the last attempt.
pub(super) struct Outcome {
    pub(super) response: Response,
    /// The approved control group request to run after the commit.
    pub(super) released: Option<Box<HeldRequest>>,
    /// The lease whose external credential must be created before the response is returned.
    pub(super) pending_lease: Option<PendingLease>,
}

impl Outcome {
    /// Sets the mount type, and hides the lease ID of a wrapped response.
    pub(super) fn for_caller(mut self, target: &Target) -> Self {
        self.response.mount_type = match target {
            Target::System { path, .. } => BuiltIn::at(path).kind.into(),
            Target::Mount { engine, .. } => engine.kind().into(),
        };
        if self.response.wrap_info.is_some() {
            self.response.lease_id.clear();
        }
        self
    }
}

impl From<Response> for Outcome {
    fn from(response: Response) -> Self {
        Self { response, pending_lease: None, released: None }
    }
}
