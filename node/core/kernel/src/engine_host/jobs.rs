//! Durable jobs that the leader runs for engines: rotations and other changes to external systems.
//!
//! - A job is a row and an entry in the expiry index. One commit applies the job's writes and
//!   deletes or reschedules it.
//! - A job is claimed before it runs: its due time is postponed, so it runs again after a crash.
//!   Each claim without a result doubles that delay, so a job cannot crash successive leaders.
//! - While the cluster is paused, due jobs are parked in an index slot that is never due. On a
//!   full disk, so are those that would begin a change to an external system.
//! - During a clock hold, rotations and changes to external systems wait if the jump made them due.
//! - On one node, a job never runs twice at once.

use std::sync::{Arc, PoisonError};

use bytes::Bytes;
use conclave_barrier::{CommitOutcome, NamespaceId, Transaction};
use conclave_mount::effects::Detail;
use conclave_mount::{Event, JOB_TIME_MAX, MountKey, Plan, Request, Storage};
use conclave_records::internal::clock::{self, SetBack};

use super::MountHost;
use super::job_record::{INTERRUPTED, JobRecord, change, id_of, load, page, put, remove};
use super::job_report::{self, printable};
use crate::expiration::index::{self, Entry, JobId};
use crate::locks::shared;
use crate::mounts::MountRecord;
use crate::observer::Deferred;
use crate::outside_calls::Pass;
use crate::pause::{Pause, Trigger};
use crate::request_audit::log_rotation;
use crate::transaction::{self, ATTEMPTS_MAX, ROWS_MAX, update};
use crate::{Error, ErrorCode, Kernel, errors, reserve, rows, trash};

/// A started job is retried this long after its time limit, so an old leader's run has ended.
const CLAIM_MARGIN_MS: u64 = 5000;

/// The longest retry delay of a job whose runs recorded no result.
const CLAIM_MS_MAX: u64 = 3_600_000;

/// The longest wait before a failed job is retried.
const RETRY_MS_MAX: u64 = 60_000;

/// The most background jobs that run concurrently per mount and per namespace.
const MOUNT_RUNNING_MAX: usize = 256;
const NAMESPACE_RUNNING_MAX: usize = 1024;

/// How long a job is postponed by a hand-over, or by a concurrency limit.
const DEFERRAL_MS: u64 = 10_000;

/// How often a due job checks whether its mount has left the trash, or the trial has ended.
const SUSPENSION_MS: u64 = 60_000;

/// The expiry index slot for jobs that wait out a cluster pause. It is never due.
const PARKED_SECOND: u64 = 1 << 50;

/// Schedules or cancels a job in `tx`. A rescheduled job keeps its last error.
pub(super) fn plan(
    kernel: &Kernel,
    tx: &mut Transaction,
    mount: MountKey,
    name: &str,
    plan: Plan,
    now_ms: u64,
) -> Result<JobId, Error> {
    let id = id_of(&mount.mount, name);
    let JobRecord { error, failed_ms, .. } = remove(tx, &id)?.unwrap_or_default();
    let delay_ms = match plan {
        Plan::Effect => claim_ms(kernel),
        Plan::After(delay) => u64::try_from(delay.as_millis()).unwrap_or(u64::MAX),
        Plan::Cancel => return Ok(id),
    };
    let job = JobRecord {
        namespace: mount.namespace.to_vec(),
        mount: mount.mount.to_vec(),
        name: name.to_owned(),
        due_ms: now_ms.saturating_add(delay_ms),
        started: plan == Plan::Effect,
        failures: 0,
        claims: u32::from(plan == Plan::Effect),
        error,
        failed_ms,
    };
    put(tx, &id, &job).map(|()| id)
}

/// Claims jobs that are due and runs them in the background.
pub(crate) async fn start(kernel: &Arc<Kernel>, due: &[JobId]) -> Result<(), Error> {
    let claimed = update(&kernel.barrier, |tx, now_ms| {
        let mut claimed = Vec::new();
        for id in due {
            let Some(job) = load(tx, id)?.filter(|job| job.due_ms <= now_ms) else { continue };
            if is_held(kernel, tx, &job, Trigger::Background)? {
                // Parked jobs are released whenever the cluster runs, as it does in a trial.
                let pause = Pause::at(tx)?;
                let polls = pause.is_trial() && !pause.is_paused() && !kernel.is_disk_full();
                change(tx, id, |job| if polls { suspended(job, now_ms) } else { parked(job) })?;
            } else if is_in_trash(kernel, tx, &job).unwrap_or(false) {
                change(tx, id, |job| suspended(job, now_ms))?;
            } else if let Some(slots) = take_slots(kernel, &job) {
                change(tx, id, |job| claim(kernel, job, now_ms))?;
                claimed.push((*id, job, slots));
            } else {
                change(tx, id, |job| JobRecord { due_ms: now_ms + DEFERRAL_MS, ..job })?;
            }
        }
        Ok(claimed)
    })
    .await?;
    for (id, job, slots) in claimed {
        if job.claims > 0 {
            report(kernel, &job, &job.name, &Error::new(ErrorCode::Unavailable, INTERRUPTED));
        }
        let task_kernel = kernel.clone();
        let task = async move {
            // `run_chain` has already reported any failure.
            drop(run_chain(&task_kernel, id, Trigger::Background).await);
            drop(slots);
        };
        let task =
            reserve::scope(reserve::background_claim(kernel, job.namespace()?), Box::pin(task));
        kernel.ports.spawn.spawn_contained("engine-job", Box::pin(task));
    }
    Ok(())
}

/// Makes a batch of parked jobs due, unless they must still wait. Returns whether there were any.
pub(crate) async fn release_parked(kernel: &Kernel) -> Result<bool, Error> {
    let mut tx = kernel.transaction();
    let parked = index::at(&mut tx, PARKED_SECOND, ROWS_MAX)?;
    if parked.is_empty() || kernel.is_disk_full() || Pause::at(&tx)?.is_paused() {
        return Ok(false);
    }
    drop(tx);
    update(&kernel.barrier, |tx, now_ms| {
        for due in &parked {
            let Entry::Job(id) = &due.entry else { continue };
            let due_ms = |job: &JobRecord| match index::second_of(job.due_ms) {
                PARKED_SECOND => now_ms - now_ms % 1000,
                _ => job.due_ms,
            };
            change(tx, id, |job| JobRecord { due_ms: due_ms(&job), ..job })?;
        }
        Ok(true)
    })
    .await
}

pub(super) fn is_parked(job: &JobRecord) -> bool {
    index::second_of(job.due_ms) == PARKED_SECOND
}

/// The jobs to start during a clock hold, from the next page of all jobs. The expiry index cannot
/// find them, because the leases that the hold keeps are ahead of them.
pub(crate) fn due_in_hold(
    kernel: &Kernel,
    tx: &Transaction,
    now_ms: u64,
) -> Result<Vec<JobId>, Error> {
    let Some(hold) = clock::hold(tx.view().as_ref())? else { return Ok(Vec::new()) };
    let mut cursor = kernel.job_cursor.lock().unwrap_or_else(PoisonError::into_inner);
    let (jobs, next) = page(tx, cursor.take().as_ref())?;
    *cursor = next;
    let replaces_nothing = |job: &JobRecord| {
        let mount = mount_of(kernel, &mut kernel.barrier.transaction(tx.view().clone()), job);
        let engine = mount.ok().flatten().and_then(|mount| kernel.engines.of(&mount).ok().cloned());
        engine.is_some_and(|it| it.is_local_job(&job.name) && !it.is_held_in_trial(&job.name))
    };
    let runs = |job: &&JobRecord| {
        job.due_ms <= now_ms
            && (job.started || job.due_ms >= hold.jumped_ms || replaces_nothing(job))
    };
    Ok(jobs.iter().filter(runs).map(|job| id_of(&job.mount, &job.name)).collect())
}

/// Moves the job with this row name back, if it was scheduled up to `revision` and may have been
/// scheduled under the wrong time. One that was not then only runs early.
pub(crate) fn set_back(
    tx: &mut Transaction,
    step: SetBack,
    name: &str,
    revision: u64,
) -> Result<(), Error> {
    let Some(id) = rows::decode_hash(name) else { return Ok(()) };
    let is_old = tx.revision_of(&rows::job(&id)).map_err(errors::from_barrier)? <= revision;
    let is_wrong = |job: JobRecord| (step.jumped_ms..PARKED_SECOND * 1000).contains(&job.due_ms);
    if !is_old || !load(tx, &id)?.is_some_and(is_wrong) {
        return Ok(());
    }
    change(tx, &id, |job| JobRecord {
        due_ms: step.deadline(job.due_ms),
        failed_ms: step.event(job.failed_ms),
        ..job
    })
}

fn parked(job: JobRecord) -> JobRecord {
    JobRecord { due_ms: PARKED_SECOND * 1000, ..job }
}

fn suspended(job: JobRecord, now_ms: u64) -> JobRecord {
    JobRecord { due_ms: now_ms + SUSPENSION_MS, claims: 0, ..job }
}

/// Whether the job's mount or namespace is deleted, but may be restored.
fn is_in_trash(kernel: &Kernel, tx: &Transaction, job: &JobRecord) -> Result<bool, Error> {
    let (tx, id) = (&mut kernel.barrier.transaction(tx.view().clone()), job.namespace()?);
    let table = kernel.namespaces.at(tx)?;
    if id != NamespaceId::ROOT && table.path_of(id).is_none() {
        return trash::has_namespace(tx, &table, id);
    }
    kernel.enter(tx, id)?;
    trash::has_mount(tx, &job.mount)
}

fn claim_ms(kernel: &Kernel) -> u64 {
    kernel.hook_time_max(JOB_TIME_MAX).as_secs() * 1000 + CLAIM_MARGIN_MS
}

fn claim(kernel: &Kernel, mut job: JobRecord, now_ms: u64) -> JobRecord {
    if job.claims > 0 {
        (job.error, job.failed_ms) = (INTERRUPTED.to_owned(), now_ms);
    }
    let due_ms = now_ms + (claim_ms(kernel) << job.claims.min(16)).min(CLAIM_MS_MAX);
    JobRecord { due_ms, started: true, claims: job.claims.saturating_add(1), ..job }
}

/// Counts a job as running in its mount and namespace until the result is dropped.
fn take_slots(kernel: &Kernel, job: &JobRecord) -> Option<([Arc<()>; 2], Pass)> {
    let pass = kernel.outside_calls.try_pass(&job.mount)?;
    let slots = [&job.mount, &job.namespace].map(|id| shared(&kernel.jobs.tasks, id.clone()));
    let [mount, namespace] = slots.each_ref().map(Arc::strong_count);
    (mount <= MOUNT_RUNNING_MAX && namespace <= NAMESPACE_RUNNING_MAX).then_some((slots, pass))
}

/// Whether the job must not run because of a pause, a trial period or a full disk.
pub(super) fn is_held(
    kernel: &Kernel,
    tx: &Transaction,
    job: &JobRecord,
    trigger: Trigger,
) -> Result<bool, Error> {
    let pause = Pause::at(tx)?;
    let lacks_space = !job.started && kernel.is_disk_full();
    if !pause.is_paused() && !pause.is_trial() && !lacks_space {
        return Ok(false);
    }
    let mount = mount_of(kernel, &mut kernel.barrier.transaction(tx.view().clone()), job);
    let engine = mount.ok().flatten().and_then(|mount| kernel.engines.of(&mount).ok().cloned());
    Ok(engine.is_some_and(|engine| {
        pause.holds_job(&*engine, &job.name, trigger)
            || lacks_space && !engine.is_local_job(&job.name)
    }))
}

/// Runs a job for a waiting request, then any immediate follow-up jobs that it schedules. Returns
/// the last response data that they set.
pub(crate) async fn run(kernel: &Kernel, first: JobId) -> Result<Option<Bytes>, Error> {
    run_chain(kernel, first, Trigger::Request).await
}

/// The outputs of a run besides its result.
#[derive(Default)]
struct Run {
    job: Option<JobRecord>,
    label: Option<String>,
    reply: Option<Bytes>,
    mount: Option<Arc<MountRecord>>,
    details: Vec<Detail>,
}

async fn run_chain(
    kernel: &Kernel,
    first: JobId,
    trigger: Trigger,
) -> Result<Option<Bytes>, Error> {
    let (mut next, mut reply) = (Some(first), None);
    while let Some(id) = next {
        let lock = shared(&kernel.jobs.locks, id);
        let _running = lock.lock().await;
        let mut run = Run::default();
        let outcome = run_one(kernel, &id, trigger, &mut run).await;
        if let (Err(error), Some(job)) = (&outcome, &run.job) {
            report(kernel, job, run.label.as_ref().unwrap_or(&job.name), error);
            let record = |tx: &mut _, now_ms| change(tx, &id, |job| postpone(job, error, now_ms));
            // If recording the failure fails too, the job is retried when its claim expires.
            drop(update(&kernel.barrier, record).await);
        }
        (next, reply) = (outcome?, run.reply.or(reply));
    }
    Ok(reply)
}

async fn run_one(
    kernel: &Kernel,
    id: &JobId,
    trigger: Trigger,
    run: &mut Run,
) -> Result<Option<JobId>, Error> {
    let mut mount_hold = None;
    for earlier in 0..ATTEMPTS_MAX {
        *run = Run::default();
        let (mut tx, now_ms) = transaction::begin(&kernel.barrier).await?;
        // Another run may have finished it meanwhile.
        let is_pending = |job: &JobRecord| job.started || job.due_ms <= now_ms;
        let Some(job) = remove(&mut tx, id)?.filter(is_pending) else { return Ok(None) };
        let outcome = if is_held(kernel, &tx, &job, trigger)? {
            put(&mut tx, id, &JobRecord { claims: 0, ..parked(job) })?;
            Err(Pause::refusal())
        } else {
            run.job = Some(job.clone());
            let outcome = execute(kernel, &mut tx, &job, now_ms, run).await?;
            // The job rescheduled itself for another step, so it keeps its last error.
            if outcome.as_ref().is_ok_and(|next| next.as_ref() == Some(id)) {
                let JobRecord { error, failed_ms, .. } = job;
                change(&mut tx, id, |next| JobRecord { error, failed_ms, ..next })?;
            }
            outcome
        };
        let namespace = tx.namespace();
        if let CommitOutcome::Applied { .. } =
            tx.commit(None).await.map_err(errors::from_barrier)?
        {
            drop(mount_hold);
            for detail in run.details.iter().filter(|_| matches!(trigger, Trigger::Background)) {
                if let Detail::Rotation(object) = detail {
                    Box::pin(log_rotation(kernel, namespace, run.mount.as_ref(), object)).await;
                }
            }
            return outcome;
        }
        if earlier > 0 && mount_hold.is_none() {
            mount_hold = kernel.mount_holds.hold(&kernel.ports, namespace).await;
        }
    }
    Err(errors::lost_too_many_races())
}

/// Calls the engine. An outer error discards the transaction; an inner one is reported after the commit.
async fn execute(
    kernel: &Kernel,
    tx: &mut Transaction,
    job: &JobRecord,
    now_ms: u64,
    run: &mut Run,
) -> Result<Result<Option<JobId>, Error>, Error> {
    let Some(mount) = mount_of(kernel, tx, job)? else {
        if is_in_trash(kernel, tx, job)? {
            put(tx, &id_of(&job.mount, &job.name), &suspended(job.clone(), now_ms))?;
        } else if !job.error.is_empty() {
            tracing::warn!(job = job.name, error = job.error, "a failing job ended with its mount");
        }
        return Ok(Ok(None));
    };
    let request = Request::internal(&job.name, now_ms, Arc::new(mount.view(&kernel.settings)));
    let deferred = Deferred::default();
    let (engine, mut host) =
        (kernel.engines.of(&mount)?, MountHost::new(kernel, tx, &mount, now_ms));
    host.deferred = Some(&deferred);
    let mut has_returned = false;
    let work = errors::contain_panic(async {
        let outcome = engine.run_job(host.context(&request)).await;
        has_returned = true;
        outcome
    });
    let outcome = kernel.ports.within(kernel.hook_time_max(JOB_TIME_MAX), work).await;
    run.label = host.job_label.take();
    let timed_out = |_| Error::new(ErrorCode::Unavailable, "the job timed out and will be retried");
    match outcome.map_err(timed_out)? {
        Ok(()) => {
            run.reply = host.reply.take();
            run.details = std::mem::take(&mut deferred.lock().details);
            run.mount = Some(mount.clone());
            for detail in &run.details {
                if let Detail::Rotation(name) = detail {
                    let event_type = &format!("{}/rotate", mount.type_name());
                    host.emit(Event { event_type, name, ..Event::default() })?;
                }
            }
            Ok(Ok(host.effect))
        }
        Err(error) if host.commits_on_error && has_returned => Ok(Err(error)),
        Err(error) => Err(error),
    }
}

/// Enters the job's namespace and returns its mount. `None` if either no longer exists.
fn mount_of(
    kernel: &Kernel,
    tx: &mut Transaction,
    job: &JobRecord,
) -> Result<Option<Arc<MountRecord>>, Error> {
    let namespace = job.namespace()?;
    let table = kernel.namespaces.peek(&kernel.barrier, tx)?;
    table.require_unchanged(tx, namespace)?;
    if namespace != NamespaceId::ROOT && table.path_of(namespace).is_none() {
        return Ok(None);
    }
    kernel.enter(tx, namespace)?;
    Ok(kernel.mounts.at(tx)?.by_id(&job.mount).cloned())
}

/// Records a failure and applies the backoff, unless the job has rescheduled itself.
fn postpone(mut job: JobRecord, error: &Error, now_ms: u64) -> JobRecord {
    if job.started {
        job.due_ms = now_ms + (1000 << job.failures.min(16)).min(RETRY_MS_MAX);
        job.failures = job.failures.saturating_add(1);
    }
    JobRecord { claims: 0, error: printable(&error.message), failed_ms: now_ms, ..job }
}

fn report(kernel: &Kernel, job: &JobRecord, label: &str, error: &Error) {
    let mount = mount_of(kernel, &mut kernel.transaction(), job).ok().flatten();
    let table = kernel.namespaces.current();
    let namespace = job.namespace().ok().and_then(|id| table.path_of(id)).unwrap_or_default();
    job_report::report(namespace, mount.as_ref().map_or("", |mount| &mount.path), label, error);
}
