//! From an answer and what was written for it to one log entry, or to none.

use conclave_barrier::{CommitOutcome, Transaction};

use crate::authority::Permit;
use crate::built_in::BuiltIn;
use crate::call::{Call, Progress};
use crate::control_group::HeldRequest;
use crate::jobs::{self, JobId};
use crate::leases::{self, Lent};
use crate::mounts::Target;
use crate::{Core, Error, ErrorCode, Response, errors, idempotency, token};

impl Core {
    /// Commits what the request wrote. `None`: it lost a race and must run again.
    ///
    /// A request that carries an id goes through the log even where it fails or writes nothing.
    /// Only apply knows whether the same request ran before; then its first answer stands, not what
    /// the engine made of the state that the first run left behind. So does one that costs its token
    /// a use and has not paid ahead. A key's session is opened by an entry of its own before: apply
    /// takes ids in open sessions alone.
    ///
    /// What an engine lends outside its rows comes to be only behind the entry: [`Done::lent`].
    pub(super) async fn settle(
        &self,
        call: &Call<'_>,
        answer: Result<Response, Error>,
        mut tx: Transaction,
        progress: &Progress,
        sequel: Sequel,
    ) -> Result<Option<Done>, Error> {
        let is_incomplete =
            sequel.effect.is_some() || sequel.released.is_some() || sequel.awaits_data();
        let Sequel { lent, effect, released, commits_error, .. } = sequel;
        let tag = match is_incomplete && answer.is_ok() {
            true => idempotency::tag(&self.barrier, call, &Err(effect_not_recorded())),
            false => idempotency::tag(&self.barrier, call, &answer),
        };
        if answer.is_err() && !commits_error {
            tx = self.barrier.transaction(tx.view().clone());
        }
        // What a wrapping token opens and was not told is still wrapped.
        if let Some(caller) = call.permit.charged()
            && (answer.is_ok() || !caller.record.wraps())
        {
            token::charge_use(&self.barrier, &mut tx, caller)?;
        }
        if tag.is_none() && tx.is_empty() {
            return answer.map(|answer| Some(answer.at(tx.view().revision()).into()));
        }
        if tag.is_some() && !idempotency::open_key(&self.barrier, call.request).await? {
            return Ok(None);
        }
        progress.begin();
        let outcome = tx.commit(tag).await;
        progress.end();
        let outcome = outcome.map_err(errors::from_barrier)?;
        let is_replay = matches!(outcome, CommitOutcome::Replayed { .. });
        let answer = idempotency::conclude(outcome, call.request, answer)?;
        let Some(mut answer) = answer else { return Ok(None) };
        if is_replay {
            let namespace = call.place.namespace.id()?;
            Box::pin(leases::check_replay(self, namespace, &answer)).await?;
            return Ok(Some(answer.into()));
        }
        if let Some(job) = effect {
            progress.begin();
            // The intent is committed, so no error may claim that nothing was executed.
            let reply = Box::pin(jobs::run(self, job)).await.map_err(|error| match error.code {
                ErrorCode::NoLeader | ErrorCode::DiskFull => errors::outcome_unknown(),
                _ => error,
            })?;
            answer.data = reply.filter(|_| call.request.wrap.is_none()).or(answer.data);
        }
        Ok(Some(Done { answer, lent, released }))
    }

    /// Takes a use off the caller's token, where it counts them, in an entry of its own before the
    /// handler runs. False where that lost a race.
    pub(super) async fn pay_ahead(
        &self,
        target: &Target,
        permit: &Permit,
        decided: &Transaction,
    ) -> Result<bool, Error> {
        let Some(caller) = permit.charged() else { return Ok(true) };
        let mut tx = self.barrier.transaction(decided.view().clone());
        token::charge_use(&self.barrier, &mut tx, caller)?;
        match tx.commit(None).await.map_err(errors::from_barrier) {
            Ok(outcome) => Ok(matches!(outcome, CommitOutcome::Applied { .. })),
            Err(error) if error.code == ErrorCode::NoLeader && target.is_for_this_node() => {
                Err(Error::invalid(
                    "this path is node-local, and only the leader counts token uses; send it to \
                     the leader, or use a token without 'num_uses'",
                ))
            }
            Err(error) => Err(error),
        }
    }
}

/// Answers what writes no row. An engine that said `Read` and wrote has a fault.
pub(super) fn without_entry(
    answer: Result<Response, Error>,
    tx: &Transaction,
) -> Result<Response, Error> {
    let answer = answer?;
    if !tx.is_empty() {
        return Err(Error::internal("a read-only operation wrote to storage"));
    }
    Ok(answer.at(tx.view().revision()))
}

/// A retry's response: the entry is written before the effect's outcome is known.
fn effect_not_recorded() -> Error {
    Error::new(
        ErrorCode::Conflict,
        "this request was already accepted and changes an outside system; read the current state, \
         or send it again as a new request",
    )
}

/// What an engine asked for beside its response.
#[derive(Default)]
pub(super) struct Sequel {
    pub(super) lent: Option<Lent>,
    /// The approved request that runs after the commit.
    pub(super) released: Option<Box<HeldRequest>>,
    /// The job that runs after the commit.
    pub(super) effect: Option<JobId>,
    /// Whether the writes are committed although the engine failed.
    pub(super) commits_error: bool,
    /// Whether an engine with a route table has writes to commit.
    pub(super) has_written: bool,
    /// Whether this attempt runs as a read.
    pub(super) is_read: bool,
}

impl Sequel {
    /// Whether the response's data comes from the lease's effect.
    pub(super) fn awaits_data(&self) -> bool {
        self.lent.as_ref().is_some_and(|lent| lent.issue.is_some())
    }
}

/// What a request has come to.
pub(super) struct Done {
    pub(super) answer: Response,
    /// The approved request that runs after the commit.
    pub(super) released: Option<Box<HeldRequest>>,
    /// What is still to be made real before anybody is answered.
    pub(super) lent: Option<Lent>,
}

impl Done {
    /// The same with the type of the mount that answered, and without the id of a lease that is wrapped.
    pub(super) fn for_caller(mut self, target: &Target) -> Self {
        self.answer.mount_type = match target {
            Target::System { path, .. } => BuiltIn::at(path).kind.into(),
            Target::Mount { engine, .. } => engine.kind().into(),
        };
        if self.answer.wrap_info.is_some() {
            self.answer.lease_id.clear();
        }
        self
    }
}

impl From<Response> for Done {
    fn from(answer: Response) -> Self {
        Self { answer, lent: None, released: None }
    }
}
