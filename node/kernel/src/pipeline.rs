//! The way of every request.
//!
//! ```text
//! canonical path → limits → read barrier → namespace, route → token, policies ⇒ Permit → turn → audit → engine → commit → audit → answer
//!                                            └──────────── again where the commit lost a race ────────────┘
//! ```
//!
//! One read barrier serves the whole request, reads and writes alike: a write that ends without an
//! entry (403, 404, a check-and-set mismatch) is an answer about the newest state, too. Every level
//! of freshness takes it, because authority is always linearizable; data read behind it then
//! satisfies all levels. Token, policies, mount table and data come from one view, and what was read
//! becomes a condition of the commit.

mod start;

mod approved;
mod dispatch;
mod issue;
mod settle;
mod stream;
pub(crate) mod txn;

use conclave_barrier::Transaction;
use conclave_mount::Computed;
use conclave_ports::Elapsed;

use crate::audited::Trail;
use crate::authority::Permit;
use crate::call::{self, Call, Progress};
use crate::canonical::CanonicalPath;
use crate::mounts::Target;
use crate::namespaces::Place;
use crate::policy::Factor;
use crate::turns::Turn;
use crate::update::ATTEMPTS_MAX;
use crate::{Access, Client, Core, Error, Request, Response};
use crate::{errors, help, idempotency, letter_case, limits, wrapping};
use settle::{Done, Sequel, without_entry};
use start::{Start, may_be_tried};
pub use stream::Admitted;

impl Core {
    /// Serves one request, wherever [`Core::access`] says that it must run.
    ///
    /// # Errors
    /// Whatever the caller is to be told. `OutcomeUnknown` and `Internal` are the only errors after
    /// which a write may have been executed.
    pub async fn handle(&self, request: &Request) -> Result<Response, Error> {
        self.handle_with(request, &[]).await
    }

    async fn handle_with(&self, request: &Request, approved: &[Factor]) -> Result<Response, Error> {
        self.check_role_quota(request)?;
        let (progress, trail) = (Progress::default(), Trail::new(self, request));
        let serve = Box::pin(self.serve(request, approved, &progress, &trail));
        let answer = match self.ports.within(idempotency::time_limit(request), serve).await {
            Ok(answer) => answer,
            Err(Elapsed) => Err(progress.out_of_time()),
        };
        let answer = answer.map_err(|error| wrapping::in_its_words(request, error));
        trail.conclude(answer).await.map_err(|error| errors::log_internal(&request.id, error))
    }

    async fn serve(
        &self,
        request: &Request,
        approved: &[Factor],
        progress: &Progress,
        trail: &Trail<'_>,
    ) -> Result<Response, Error> {
        let path = CanonicalPath::new(&request.path, request.operation)?;
        limits::check(request)?;
        if help::is_asked(request) {
            return Box::pin(self.help(request, &path)).await;
        }
        let (unique, computed) = (self.ports.random(), &Computed::default());
        let run = Run { request, approved, path: &path, unique, computed, progress, trail };
        // What is done outside takes its time, and nobody waits for that to write to the path.
        let Done { mut answer, lent, released } = self.carry_out(&run).await?;
        if let Some(held) = released {
            return self.run_approved(&held, request, progress).await;
        }
        if let Some(lent) = lent {
            Box::pin(lent.fulfil(self, progress, &mut answer)).await?;
        }
        Ok(answer)
    }

    /// Comes to an answer, and to the entry where the request writes.
    async fn carry_out<'a>(&'a self, run: &Run<'a>) -> Result<Done, Error> {
        let mut turn = None;
        if let Some(point) = self.write_point(run)
            && let Some(done) = self.attempt(run, &mut turn, Start::Unconfirmed(point)).await?
        {
            return Ok(done);
        }
        let point = self.barrier.ledger().read_barrier().await.map_err(errors::from_ledger)?;
        for _ in 0..ATTEMPTS_MAX {
            let start = Start::Confirmed(point);
            if let Some(done) = self.attempt(run, &mut turn, start).await? {
                return Ok(done);
            }
            // Whoever lost a race waits for a turn, also where writes need none as a rule.
            if turn.is_none() {
                turn = Some(self.turns.wait(run.path).await?);
            }
        }
        Err(errors::lost_too_many_races())
    }

    /// Serves the request in the newest view. `None`: it must run again. It lost a race, had to wait
    /// for its turn, or came to something else than an entry in a view that nobody confirmed.
    async fn attempt<'a>(
        &'a self,
        run: &Run<'a>,
        turn: &mut Option<Turn<'a>>,
        start: Start,
    ) -> Result<Option<Done>, Error> {
        let &Run { request, approved, path, unique, computed, progress, trail } = run;
        let mut tx = self.barrier.transaction(self.barrier.ledger().view());
        let now_ms = call::now_ms(start.point(), &tx);
        let decided = self.decide(request, path, approved, now_ms, &mut tx);
        let speculates = |(_, target, permit): &_| may_be_tried(request.operation, target, permit);
        if start.is_unconfirmed() && !decided.as_ref().is_ok_and(speculates) {
            return Ok(None);
        }
        let (place, target, permit) = decided?;
        let queues = target.access(request.operation) == Access::Write && !target.is_apart();
        if queues && turn.is_none() {
            let taken = self.turns.wait(path).await?;
            let waited = taken.was_waited_for();
            *turn = Some(taken);
            if waited {
                return Ok(None);
            }
        }
        trail.request(&place, &target, &permit, &mut tx).await?;
        idempotency::check_target(request, &target, &permit)?;
        wrapping::check_target(request, &target)?;
        // A commit that failed behind these could be made good neither by another attempt nor at the leader.
        let pays_ahead = target.acts_outside() || target.is_for_this_node();
        if pays_ahead && !Box::pin(self.pay_ahead(&target, &permit, &tx)).await? {
            return Ok(None);
        }
        let call =
            Call { request, place: &place, permit: &permit, now_ms, unique, computed, trail };
        let writes = target.writes_rows(request.operation) || trail.is_write();
        let mut sequel = Sequel { is_read: !writes, ..Sequel::default() };
        let answer = self.dispatch(&target, &call, &mut tx, progress, &mut sequel).await;
        if !writes && sequel.has_written {
            // A read-only route wrote. It runs again as a write, which only the leader serves.
            trail.restart_as_write();
            return Ok(None);
        }
        let answer = answer.and_then(|answer| permit.filter(&place.path, answer));
        let answer = answer.map(|answer| permit.remark(answer));
        if writes && sequel.awaits_data() {
            let settled = Box::pin(self.settle(&call, answer, tx, progress, sequel)).await?;
            let Some(done) = settled else { return Ok(None) };
            *turn = None;
            let done = Box::pin(self.finish_issue(&call, done, progress)).await?;
            return Ok(Some(done.for_caller(&target)));
        }
        let answer = wrapping::conclude(self, &call, answer, &mut tx).await;
        let is_wrapped = answer.as_ref().is_ok_and(|answer| answer.wrap_info.is_some());
        if start.is_unconfirmed() && (answer.is_err() || tx.is_empty()) {
            return Ok(None);
        }
        let pays = permit.charged().is_some() && !pays_ahead;
        if !writes && !pays && !is_wrapped {
            return Ok(Some(Done::from(without_entry(answer, &tx)?).for_caller(&target)));
        }
        let done = self.settle(&call, answer, tx, progress, sequel).await?;
        Ok(done.map(|done| done.for_caller(&target)))
    }

    /// Where the request leads, and the proof that its caller may go there.
    pub(crate) fn decide<'a>(
        &self,
        request: &Request,
        path: &'a CanonicalPath,
        approved: &[Factor],
        now_ms: u64,
        tx: &mut Transaction,
    ) -> Result<(Place<'a>, Target, Permit), Error> {
        call::check_read_level(request.read_level, tx)?;
        let mut place = self.locate(request, path, tx)?;
        let mut target = self.target_of(&place, request.operation, tx);
        if Client::sent_head(&request.headers) && !target.as_ref().is_ok_and(serves_head) {
            return Err(errors::unsupported_operation());
        }
        if let Ok(target) = &mut target {
            letter_case::fold(&mut place, target, request.operation, tx)?;
        }
        let permit = self.authorise(request, &place, target.as_ref(), approved, now_ms, tx)?;
        let target = target?;
        if !place.namespace.is_root() && target.is_of_cluster() {
            return Err(errors::only_in_root());
        }
        Ok((place, target, permit))
    }
}

fn serves_head(target: &Target) -> bool {
    matches!(target, Target::Mount { engine, path, .. } if engine.serves_head(path))
}

/// What all attempts at one request share.
struct Run<'a> {
    request: &'a Request,
    /// Empty unless the request was held and approved.
    approved: &'a [Factor],
    path: &'a CanonicalPath,
    unique: [u8; 16],
    /// So that who loses a race need not compute for long again.
    computed: &'a Computed,
    progress: &'a Progress,
    trail: &'a Trail<'a>,
}
