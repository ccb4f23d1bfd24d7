//! A job's row and its entry in the expiry index.

use conclave_barrier::{NamespaceId, ScanCursor, Transaction};
use prost::Message;
use ring::digest;

use crate::expiration::index::{self, Entry, JobId};
use crate::transaction::READ_BATCH;
use crate::{Error, errors, rows};

/// The stored error of a run that recorded no result.
pub(super) const INTERRUPTED: &str = "the run was interrupted, as by a leader change";

/// A scheduled job of an engine. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct JobRecord {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) namespace: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) mount: Vec<u8>,
    #[prost(string, tag = "3")]
    pub(super) name: String,
    /// When the job is due, in cluster time.
    #[prost(uint64, tag = "4")]
    pub(super) due_ms: u64,
    /// Whether a run has started. `due_ms` is then the time of its retry.
    #[prost(bool, tag = "5")]
    pub(super) started: bool,
    #[prost(uint32, tag = "6")]
    pub(super) failures: u32,
    /// The number of consecutive runs that started but recorded no result.
    #[prost(uint32, tag = "7")]
    pub(super) claims: u32,
    /// The last error, until a run succeeds.
    #[prost(string, tag = "8")]
    pub(super) error: String,
    /// When the last error occurred, in cluster time.
    #[prost(uint64, tag = "9")]
    pub(super) failed_ms: u64,
}

impl JobRecord {
    pub(super) fn namespace(&self) -> Result<NamespaceId, Error> {
        let id = self.namespace.as_slice().try_into().map(NamespaceId);
        id.map_err(|_| Error::internal("a job has an invalid namespace id"))
    }
}

pub(super) fn id_of(mount: &[u8], name: &str) -> JobId {
    let hash = digest::digest(&digest::SHA256, &[mount, name.as_bytes()].concat());
    hash.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

pub(super) fn load(tx: &mut Transaction, id: &JobId) -> Result<Option<JobRecord>, Error> {
    rows::read(tx, &rows::job(id))
}

/// One page of the jobs of all namespaces, in no order, with a cursor if more may follow.
pub(super) fn page(
    tx: &Transaction,
    after: Option<&ScanCursor>,
) -> Result<(Vec<JobRecord>, Option<ScanCursor>), Error> {
    let mut directory = rows::job(&JobId::default());
    directory.segments.pop();
    let (values, next) =
        tx.scan_values(&directory, after, READ_BATCH).map_err(errors::from_barrier)?;
    let jobs = values.into_iter().map(JobRecord::decode).collect::<Result<_, _>>();
    Ok((jobs.map_err(|error| Error::internal(format!("cannot decode a job: {error}")))?, next))
}

/// Stores a job and its expiry index entry. An existing job must be removed first.
pub(super) fn put(tx: &mut Transaction, id: &JobId, job: &JobRecord) -> Result<(), Error> {
    index::put(tx, index::second_of(job.due_ms), &Entry::Job(*id))?;
    rows::write(tx, &rows::job(id), job)
}

pub(super) fn remove(tx: &mut Transaction, id: &JobId) -> Result<Option<JobRecord>, Error> {
    let Some(job) = load(tx, id)? else { return Ok(None) };
    index::remove(tx, index::second_of(job.due_ms), &Entry::Job(*id))?;
    tx.delete(&rows::job(id)).map_err(errors::from_barrier)?;
    Ok(Some(job))
}

pub(super) fn change(
    tx: &mut Transaction,
    id: &JobId,
    change: impl FnOnce(JobRecord) -> JobRecord,
) -> Result<(), Error> {
    remove(tx, id)?.map_or(Ok(()), |job| put(tx, id, &change(job)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let (namespace, mount, name) = (vec![1], vec![2], "n".into());
        let old = JobRecord {
            namespace,
            mount,
            name,
            due_ms: 4,
            started: true,
            failures: 6,
            ..JobRecord::default()
        };
        assert_eq!(hex::encode(old.encode_to_vec()), "0a01011201021a016e200428013006");
        let job = JobRecord { claims: 7, error: "e".into(), failed_ms: 9, ..old };
        assert_eq!(
            hex::encode(job.encode_to_vec()),
            "0a01011201021a016e20042801300638074201654809"
        );
    }
}
