//! Durable jobs that the leader runs for engines: rotations and other changes to outside systems.
//!
//! A job is a row and an entry in the expiry index. Before a job runs, its entry moves
//! [`CLAIM_MS`] ahead, so a crash at any point leaves it due again. The commit that holds a job's
//! writes also deletes or reschedules it. On one node, a job never runs twice at once.

use std::sync::Arc;

use bytes::Bytes;
use conclave_barrier::{CommitOutcome, NamespaceId, Transaction};
use conclave_mount::{JOB_TIME_MAX, MountKey, Plan, Request};
use prost::Message;
use ring::digest;

use super::MountHost;
use crate::expiration::index::{self, Entry, JobId};
use crate::locks::shared;
use crate::transaction::{self, ATTEMPTS_MAX, update};
use crate::{Error, ErrorCode, Kernel, errors, rows};

/// When a started job is due again. It exceeds [`JOB_TIME_MAX`], so a deposed leader has stopped.
const CLAIM_MS: u64 = 20_000;

/// The longest wait before a failed job is retried.
const RETRY_MS_MAX: u64 = 60_000;

/// Jobs of one mount that run in the background at once. Others are retried when their claim ends.
const RUNNING_MAX: usize = 256;

/// Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
struct JobRecord {
    #[prost(bytes = "vec", tag = "1")]
    namespace: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    mount: Vec<u8>,
    #[prost(string, tag = "3")]
    name: String,
    /// In cluster time.
    #[prost(uint64, tag = "4")]
    due_ms: u64,
    /// Whether its time has come. `due_ms` is then the time of a retry.
    #[prost(bool, tag = "5")]
    started: bool,
    #[prost(uint32, tag = "6")]
    failures: u32,
}

/// Schedules or cancels a job in `tx`.
pub(super) fn plan(
    tx: &mut Transaction,
    mount: MountKey,
    name: &str,
    plan: Plan,
    now_ms: u64,
) -> Result<JobId, Error> {
    let hash = digest::digest(&digest::SHA256, &[&mount.mount, name.as_bytes()].concat());
    let id = hash.as_ref().try_into().expect("SHA-256 has 32 bytes");
    remove(tx, &id)?;
    let delay_ms = match plan {
        Plan::Effect => CLAIM_MS,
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
    };
    put(tx, &id, &job).map(|()| id)
}

/// Claims jobs that are due and runs them in the background.
pub(crate) async fn start(kernel: &Arc<Kernel>, due: &[JobId]) -> Result<(), Error> {
    let claimed = update(&kernel.barrier, |tx, now_ms| {
        let mut claimed = Vec::new();
        for id in due {
            let Some(job) = load(tx, id)?.filter(|job| job.due_ms <= now_ms) else { continue };
            claimed.push((*id, job.mount.clone()));
            remove(tx, id)?;
            put(tx, id, &JobRecord { due_ms: now_ms + CLAIM_MS, started: true, ..job })?;
        }
        Ok(claimed)
    })
    .await?;
    for (id, mount) in claimed {
        let counter = shared(&kernel.jobs.tasks, mount);
        if Arc::strong_count(&counter) > RUNNING_MAX {
            continue;
        }
        let task_core = kernel.clone();
        let task = async move {
            if let Err(error) = run(&task_core, id).await {
                tracing::warn!(%error, detail = error.internal, "a scheduled engine job failed");
            }
            drop(counter);
        };
        kernel.ports.spawn.spawn("engine-job", Box::pin(task));
    }
    Ok(())
}

/// Runs a claimed job, then the effects that it asks for. Returns the last reply that they set.
pub(crate) async fn run(kernel: &Kernel, first: JobId) -> Result<Option<Bytes>, Error> {
    let (mut next, mut reply) = (Some(first), None);
    while let Some(id) = next {
        let lock = shared(&kernel.jobs.locks, id);
        let _running = lock.lock().await;
        next = match run_one(kernel, &id, &mut reply).await {
            Ok(next) => next,
            Err(error) => {
                metrics::counter!("conclave_engine_job_failures_total").increment(1);
                // If this fails too, the claim expires.
                drop(update(&kernel.barrier, |tx, now_ms| postpone(tx, &id, now_ms)).await);
                return Err(error);
            }
        };
    }
    Ok(reply)
}

async fn run_one(
    kernel: &Kernel,
    id: &JobId,
    reply: &mut Option<Bytes>,
) -> Result<Option<JobId>, Error> {
    for _ in 0..ATTEMPTS_MAX {
        let (mut tx, now_ms) = transaction::begin(&kernel.barrier).await?;
        // Another run may have finished it meanwhile.
        let is_pending = |job: &JobRecord| job.started || job.due_ms <= now_ms;
        let Some(job) = load(&mut tx, id)?.filter(is_pending) else { return Ok(None) };
        remove(&mut tx, id)?;
        let mut new_reply = None;
        let outcome = execute(kernel, &mut tx, &job, now_ms, &mut new_reply).await?;
        if let CommitOutcome::Applied { .. } =
            tx.commit(None).await.map_err(errors::from_barrier)?
        {
            *reply = new_reply.or(reply.take());
            return outcome;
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
    reply: &mut Option<Bytes>,
) -> Result<Result<Option<JobId>, Error>, Error> {
    let namespace = job.namespace.as_slice().try_into();
    let namespace = namespace.map_err(|_| Error::internal("a job has an invalid namespace id"))?;
    // The jobs of a deleted namespace or a disabled mount are dropped.
    match kernel.enter(tx, NamespaceId(namespace)) {
        Err(error) if error.code == ErrorCode::NotFound => return Ok(Ok(None)),
        entered => entered?,
    }
    let table = kernel.mounts.at(tx)?;
    let Some(mount) = table.by_id(&job.mount) else { return Ok(Ok(None)) };
    let request = Request::internal(&job.name, now_ms, Arc::new(mount.view(&kernel.settings)));
    let mut host = MountHost::new(kernel, tx, mount, now_ms);
    let work = kernel.engines.of(mount)?.run_job(host.context(&request));
    let timed_out = |_| Error::new(ErrorCode::Unavailable, "the job timed out and will be retried");
    match kernel.ports.within(JOB_TIME_MAX, work).await.map_err(timed_out)? {
        Ok(()) => {
            *reply = host.reply;
            Ok(Ok(host.effect))
        }
        Err(error) if host.commits_on_error => Ok(Err(error)),
        Err(error) => Err(error),
    }
}

fn postpone(tx: &mut Transaction, id: &JobId, now_ms: u64) -> Result<(), Error> {
    let Some(job) = load(tx, id)?.filter(|job| job.started) else { return Ok(()) };
    let due_ms = now_ms + (1000 << job.failures.min(16)).min(RETRY_MS_MAX);
    remove(tx, id)?;
    put(tx, id, &JobRecord { due_ms, failures: job.failures.saturating_add(1), ..job })
}

fn load(tx: &mut Transaction, id: &JobId) -> Result<Option<JobRecord>, Error> {
    rows::read(tx, &rows::job(id))
}

fn put(tx: &mut Transaction, id: &JobId, job: &JobRecord) -> Result<(), Error> {
    index::put(tx, index::second_of(job.due_ms), &Entry::Job(*id))?;
    rows::write(tx, &rows::job(id), job)
}

fn remove(tx: &mut Transaction, id: &JobId) -> Result<(), Error> {
    let Some(job) = load(tx, id)? else { return Ok(()) };
    index::remove(tx, index::second_of(job.due_ms), &Entry::Job(*id))?;
    tx.delete(&rows::job(id)).map_err(errors::from_barrier)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let (namespace, mount, name) = (vec![1], vec![2], "n".into());
        let job = JobRecord { namespace, mount, name, due_ms: 4, started: true, failures: 6 };
        assert_eq!(hex::encode(job.encode_to_vec()), "0a01011201021a016e200428013006");
    }
}
