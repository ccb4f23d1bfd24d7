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
//!
//! A write to a mount is tried without the barrier first where this node leads as far as it knows:
//! the conditions confirm what was read when the entry is applied. Only an entry comes of that
//! attempt. Anything else it comes to, a refusal above all, is forgotten, and the request runs again
//! behind the barrier.

use std::sync::atomic::{AtomicBool, Ordering};

use conclave_barrier::ledger::ReadPoint;
use conclave_barrier::{CommitOutcome, Transaction};
use conclave_mount::Computed;
use conclave_ports::Elapsed;

use crate::audited::{OpenTrail, Trail};
use crate::authority::Permit;
use crate::built_in::BuiltIn;
use crate::call::{self, Call, Progress};
use crate::canonical::CanonicalPath;
use crate::leases::Lent;
use crate::mounts::Target;
use crate::namespaces::Place;
use crate::routes::{self, Anybody, Ask};
use crate::turns::Turn;
use crate::update::ATTEMPTS_MAX;
use crate::{Access, Core, Error, Request, Response};
use crate::{errors, help, idempotency, leases, limits, login, storage, token, wrapping};

/// Proof that a caller may do what one of the streaming routes does. Nothing but [`Core::admit`] can
/// make one, and the node asks for it before it moves a byte. Whatever comes of the stream, its end is
/// told to [`Admitted::conclude`].
#[must_use = "the record of how the stream ended"]
pub struct Admitted {
    revision: u64,
    trail: OpenTrail,
}

impl Admitted {
    /// Everything acknowledged before the caller was admitted is at or below it.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Logs how the stream of this request ended.
    ///
    /// # Errors
    /// The answer itself; as of any request where no audit device takes its record.
    pub async fn conclude(
        self,
        request: &Request,
        answer: Result<Response, Error>,
    ) -> Result<Response, Error> {
        self.trail.conclude(request, answer).await
    }
}

impl Core {
    /// Decides whether the caller of a route that streams may do so; what it moves is the node's
    /// business then.
    ///
    /// # Errors
    /// As of a read; `UnsupportedOperation` for any other route.
    pub async fn admit(&self, request: &Request) -> Result<Admitted, Error> {
        let trail = Trail::new(self, request);
        let check = Box::pin(self.check(request, &trail));
        let admitted = match self.ports.within(request.time_limit, check).await {
            Ok(admitted) => admitted,
            Err(Elapsed) => Err(Progress::default().out_of_time()),
        };
        match admitted {
            Ok(revision) => Ok(Admitted { revision, trail: trail.leave_open() }),
            Err(error) => {
                let error = trail.refuse(error).await;
                Err(errors::log_internal(&request.id, error))
            }
        }
    }

    /// The revision that the caller was admitted at.
    async fn check(&self, request: &Request, trail: &Trail<'_>) -> Result<u64, Error> {
        let path = CanonicalPath::new(&request.path, request.operation)?;
        limits::check(request)?;
        let ledger = self.barrier.ledger();
        let point = ledger.read_barrier().await.map_err(errors::from_ledger)?;
        let mut tx = self.barrier.transaction(ledger.view());
        let now_ms = call::now_ms(&point, &tx);
        let (place, target, permit) = self.decide(request, &path, now_ms, &mut tx)?;
        trail.request(&place, &target, &permit, &mut tx).await?;
        match target {
            Target::System { route, serves: true, .. } if route.streams() => {
                Ok(tx.view().revision())
            }
            _ => Err(errors::unsupported_operation()),
        }
    }

    /// Serves one request, wherever [`Core::access`] says that it must run.
    ///
    /// # Errors
    /// Whatever the caller is to be told. `OutcomeUnknown` and `Internal` are the only errors after
    /// which a write may have been executed.
    pub async fn handle(&self, request: &Request) -> Result<Response, Error> {
        let (progress, trail) = (Progress::default(), Trail::new(self, request));
        let serve = Box::pin(self.serve(request, &progress, &trail));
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
        progress: &Progress,
        trail: &Trail<'_>,
    ) -> Result<Response, Error> {
        let path = CanonicalPath::new(&request.path, request.operation)?;
        limits::check(request)?;
        if help::is_asked(request) {
            return Box::pin(self.help(request, &path)).await;
        }
        let (unique, is_counted) = (self.ports.random(), AtomicBool::new(false));
        let computed = &Computed::default();
        let run = Run { request, path: &path, unique, computed, is_counted, progress, trail };
        // What is done outside takes its time, and nobody waits for that to write to the path.
        let Done { answer, lent } = self.carry_out(&run).await?;
        if let Some(lent) = lent {
            Box::pin(lent.fulfil(self, progress)).await?;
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

    /// Where a write to a mount may begin before any barrier: the commit finds everything unchanged
    /// that was read, or nothing happens. Whether it may be tried so is known once it is decided: see
    /// [`may_be_tried`]. A read is not looked at: hardly any makes an entry.
    fn write_point(&self, run: &Run<'_>) -> Option<ReadPoint> {
        let Request { operation, token, .. } = run.request;
        if token.is_none() || operation.reads() || routes::is_own(run.path.as_str()) {
            return None;
        }
        self.barrier.ledger().write_point()
    }

    /// Serves the request in the newest view. `None`: it must run again. It lost a race, had to wait
    /// for its turn, or came to something else than an entry in a view that nobody confirmed.
    async fn attempt<'a>(
        &'a self,
        run: &Run<'a>,
        turn: &mut Option<Turn<'a>>,
        start: Start,
    ) -> Result<Option<Done>, Error> {
        let &Run { request, path, unique, computed, progress, trail, .. } = run;
        let mut tx = self.barrier.transaction(self.barrier.ledger().view());
        let now_ms = call::now_ms(start.point(), &tx);
        let decided = self.decide(request, path, now_ms, &mut tx);
        if start.is_unconfirmed() && !decided.as_ref().is_ok_and(may_be_tried) {
            return Ok(None);
        }
        let (place, target, permit) = decided?;
        if !run.is_counted.swap(true, Ordering::Relaxed) {
            self.check_quota_of_caller(request, &place, &permit, &tx)?;
        }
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
        idempotency::check_target(request, &target)?;
        wrapping::check_target(request, &target)?;
        let call = Call { request, place: &place, permit: &permit, now_ms, unique, computed };
        let mut lent = None;
        let answer = self.dispatch(&target, &call, &mut tx, progress, &mut lent).await;
        let answer = answer.and_then(|answer| permit.filter(&place.path, answer));
        let answer = answer.map(|answer| permit.remark(answer));
        let answer = wrapping::conclude(self, &call, answer, &mut tx).await;
        let is_wrapped = answer.as_ref().is_ok_and(|answer| answer.wrap_info.is_some());
        if start.is_unconfirmed() && (answer.is_err() || tx.is_empty()) {
            return Ok(None);
        }
        if !target.writes_rows(request.operation) && !permit.costs_a_use() && !is_wrapped {
            return without_entry(answer, &tx).map(|answer| Some(Done::from(answer).by(&target)));
        }
        let done = self.settle(&call, answer, tx, progress, lent).await?;
        Ok(done.map(|done| done.by(&target)))
    }

    /// Where the request leads, and the proof that its caller may go there.
    fn decide<'a>(
        &self,
        request: &Request,
        path: &'a CanonicalPath,
        now_ms: u64,
        tx: &mut Transaction,
    ) -> Result<(Place<'a>, Target, Permit), Error> {
        call::check_read_level(request.read_level, tx)?;
        let place = self.locate(request, path, tx)?;
        let target = self.target_of(&place, request.operation, tx);
        let permit = self.authorise(request, &place, target.as_ref(), now_ms, tx)?;
        let target = target?;
        if !place.namespace.is_root() && target.is_of_cluster() {
            return Err(errors::only_in_root());
        }
        Ok((place, target, permit))
    }

    /// Runs the engine or the core's own route. The call's [`Permit`] is the only way in.
    async fn dispatch(
        &self,
        target: &Target,
        call: &Call<'_>,
        tx: &mut Transaction,
        progress: &Progress,
        lent: &mut Option<Lent>,
    ) -> Result<Response, Error> {
        match target {
            Target::System { serves: false, .. } => Err(errors::unsupported_operation()),
            Target::System { route, path, .. } => {
                if route.acts_outside() {
                    progress.begin();
                }
                let request = call.of_core(path);
                let caller = call.permit.caller.as_ref();
                let anybody =
                    Anybody { core: self, call, caller, request: &request, tx: &mut *tx, route };
                if let Some(answer) = route.serve_anybody(anybody) {
                    return answer.await;
                }
                let mut ask = Ask::new(self, call, route, &request, tx)?;
                route.serve(&mut ask).await
            }
            Target::Mount { engine, mount, view, path, .. } => {
                let request = call.of_engine(path, view);
                let mut rows = storage::MountStorage::new(tx, mount);
                let mut answer = engine.handle(&request, &mut rows).await;
                let lease = answer.as_mut().ok().and_then(|answer| answer.lease.take());
                let name = engine.login_name(&request);
                let answer = login::conclude(self, answer, name.as_deref(), mount, call, tx).await;
                match (answer, lease) {
                    (Ok(mut answer), Some(lease)) => {
                        let place = (&**mount, path.as_str());
                        *lent = Some(leases::lend(self, *lease, place, call, tx, &mut answer)?);
                        Ok(answer)
                    }
                    (answer, _) => answer,
                }
            }
        }
    }

    /// Commits what the request wrote. `None`: it lost a race and must run again.
    ///
    /// A request that carries an id goes through the log even where it fails or writes nothing.
    /// Only apply knows whether the same request ran before; then its first answer stands, not what
    /// the engine made of the state that the first run left behind. So does one that costs its token
    /// a use. A key's session is opened by an entry of its own before: apply takes ids in open
    /// sessions alone.
    ///
    /// What an engine lends outside its rows comes to be only behind the entry: [`Done::lent`].
    async fn settle(
        &self,
        call: &Call<'_>,
        answer: Result<Response, Error>,
        mut tx: Transaction,
        progress: &Progress,
        lent: Option<Lent>,
    ) -> Result<Option<Done>, Error> {
        let tag = idempotency::tag(&self.barrier, call, &answer);
        if answer.is_err() {
            tx = self.barrier.transaction(tx.view().clone());
        }
        // What a wrapping token opens and was not told is still wrapped.
        let charged = call.permit.caller.as_ref();
        if let Some(caller) = charged.filter(|caller| answer.is_ok() || !caller.record.wraps()) {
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
        let Some(answer) = answer else { return Ok(None) };
        if is_replay {
            let namespace = call.place.namespace.id()?;
            Box::pin(leases::check_replay(self, namespace, &answer)).await?;
            return Ok(Some(answer.into()));
        }
        Ok(Some(Done { answer, lent }))
    }
}

/// What a request has come to.
struct Done {
    answer: Response,
    /// What is still to be made real before anybody is answered.
    lent: Option<Lent>,
}

impl Done {
    /// The same with the type of the mount that answered.
    fn by(mut self, target: &Target) -> Self {
        self.answer.mount_type = match target {
            Target::System { path, .. } => BuiltIn::at(path).kind.into(),
            Target::Mount { engine, .. } => engine.kind().into(),
        };
        self
    }
}

impl From<Response> for Done {
    fn from(answer: Response) -> Self {
        Self { answer, lent: None }
    }
}

/// What all attempts at one request share.
struct Run<'a> {
    request: &'a Request,
    path: &'a CanonicalPath,
    unique: [u8; 16],
    /// So that who loses a race need not compute for long again.
    computed: &'a Computed,
    /// Whether it was counted under a quota of its caller's.
    is_counted: AtomicBool,
    progress: &'a Progress,
    trail: &'a Trail<'a>,
}

/// What is known about the view that an attempt begins with.
enum Start {
    /// It holds all that was acknowledged before the request came.
    Confirmed(ReadPoint),
    /// Another node may lead and have acknowledged more.
    Unconfirmed(ReadPoint),
}

impl Start {
    fn point(&self) -> &ReadPoint {
        let (Self::Confirmed(point) | Self::Unconfirmed(point)) = self;
        point
    }

    fn is_unconfirmed(&self) -> bool {
        matches!(self, Self::Unconfirmed(_))
    }
}

/// Whether a request may run again where nothing came of it. Not so the core's own routes, some of which
/// act outside the log, nor what needs no token: that is a login, and each failure counts.
fn may_be_tried((_, target, permit): &(Place<'_>, Target, Permit)) -> bool {
    matches!(target, Target::Mount { .. }) && permit.caller.is_some()
}

/// Answers what writes no row. An engine that said `Read` and wrote has a fault.
fn without_entry(answer: Result<Response, Error>, tx: &Transaction) -> Result<Response, Error> {
    let answer = answer?;
    if !tx.is_empty() {
        return Err(Error::internal("an operation that only reads has written"));
    }
    Ok(answer.at(tx.view().revision()))
}
