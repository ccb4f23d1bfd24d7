//! The messages of a returned node, and how the leader stores them. Each is idempotent.

use bytes::Bytes;
use conclave_barrier::{NamespaceId, Transaction};
use conclave_kernel::errors::from_barrier;
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::reserve::{self, Claim};
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, ErrorCode, Kernel, rows};
use prost::Message;

use crate::findings::{StoredFinding, Summary};
use crate::journal;
use crate::layout::{Branch, FEATURE_LEVEL, Header, Part, Stage, id_of, row_id};
use crate::phase::Phase;
use crate::report::Report;

/// Stores a message of [`Returned::upload`](crate::Returned::upload). Runs on the leader.
///
/// # Errors
/// Another node has taken the upload over, or the write failed.
pub async fn receive(kernel: &Kernel, from: u64, message: &[u8]) -> Result<(), Error> {
    kernel.require_feature_level(FEATURE_LEVEL, "the repair of lost writes")?;
    let upload = Upload::decode(message).map_err(|_| Error::invalid("the upload is malformed"))?;
    let claim = upload.chunk.as_ref().map_or(Claim::Unlimited, |_| upload.state.stage().claim());
    let store = update(&kernel.barrier, |tx, now_ms| match &upload.report {
        Some(report) => {
            upload.findings.iter().try_for_each(|finding| finding.store(tx))?;
            report.put(tx, from, true)
        }
        None => upload.store(kernel, tx, from, now_ms),
    });
    reserve::scope(claim, Box::pin(store)).await
}

/// Queues the hooks that check the result of a branch's removals of access.
pub(crate) fn queue_last(tx: &mut Transaction, branch: &str) -> Result<(), Error> {
    let part = Part { branch: branch.to_owned(), namespace: NamespaceId::ROOT };
    rows::write(tx, &part.queued(Phase::Last as i32, "last"), &0_u64)
}

/// A node's report, or else its progress with any rows. Tags are never reused.
#[derive(Clone, Message)]
#[prost(skip_debug)]
pub(crate) struct Upload {
    #[prost(message, optional, tag = "1")]
    pub(crate) report: Option<Report>,
    #[prost(string, tag = "2")]
    pub(crate) branch: String,
    #[prost(message, required, tag = "3")]
    pub(crate) state: Branch,
    #[prost(bool, tag = "4")]
    pub(crate) is_first: bool,
    #[prost(message, optional, tag = "5")]
    pub(crate) chunk: Option<Chunk>,
    #[prost(message, repeated, tag = "6")]
    pub(crate) findings: Vec<StoredFinding>,
}

/// Lost rows of one mount.
#[derive(Clone, Message)]
#[prost(skip_debug)]
pub(crate) struct Chunk {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) namespace: Vec<u8>,
    /// The namespace that stores them.
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) home: Vec<u8>,
    /// `None` for the core's rows.
    #[prost(message, optional, tag = "3")]
    pub(crate) mount: Option<MountRecord>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) rows: Vec<UploadedRow>,
}

#[derive(Clone, Message)]
#[prost(skip_debug)]
pub(crate) struct UploadedRow {
    #[prost(message, required, tag = "1")]
    pub(crate) header: Header,
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub(crate) value: Option<Bytes>,
    /// `None` if the row is not to be repaired, and only completes the old state.
    #[prost(enumeration = "Phase", optional, tag = "3")]
    pub(crate) phase: Option<i32>,
}

impl Upload {
    fn store(
        &self,
        kernel: &Kernel,
        tx: &mut Transaction,
        from: u64,
        now_ms: u64,
    ) -> Result<(), Error> {
        let position = self.state.position;
        let stored = Branch::load(tx, &self.branch)?;
        let has_turn = stored.as_ref().map_or(self.is_first, |stored| {
            if self.is_first {
                !stored.covers(position) && !stored.is_busy_for(from, position, now_ms)
            } else {
                stored.uploader == from && stored.stage <= self.state.stage
            }
        });
        if !has_turn {
            return Err(Error::new(ErrorCode::Busy, "another node is uploading the lost writes"));
        }
        let is_last = self.state.stage() == Stage::Done;
        let finished = if is_last { Some(position) } else { stored.and_then(|it| it.finished) };
        let mut state =
            Branch { finished, uploader: from, touched_ms: now_ms, ..self.state.clone() };
        state.gaps.extend(journal::gap(tx, state.fork.revision));
        rows::write(tx, &Branch::row(&self.branch), &state)?;
        if self.is_first {
            Summary::alert(tx)?;
        }
        self.findings.iter().try_for_each(|finding| finding.store(tx))?;
        if is_last && state.replaced.is_none() {
            queue_last(tx, &self.branch)?;
        }
        self.chunk.as_ref().map_or(Ok(()), |chunk| chunk.store(kernel, tx, &self.branch))
    }
}

impl Chunk {
    fn store(&self, kernel: &Kernel, tx: &mut Transaction, branch: &str) -> Result<(), Error> {
        let part = Part { branch: branch.into(), namespace: NamespaceId(id_of(&self.namespace)?) };
        if part.home(tx)?.is_none() {
            rows::write(tx, &part.home_row(), &self.home)?;
        }
        kernel.enter(tx, NamespaceId(id_of(&self.home)?))?;
        if let Some(mount) = &self.mount {
            rows::write(tx, &part.mount(mount.id()), mount)?;
        }
        self.rows.iter().try_for_each(|row| row.store(tx, &part))
    }
}

impl UploadedRow {
    fn store(&self, tx: &mut Transaction, part: &Part) -> Result<(), Error> {
        let row = self.header.row()?;
        let id = row_id(&row);
        let known = rows::read::<Header>(tx, &part.header(&id))?;
        if known.as_ref().is_some_and(|known| known.position > self.header.position) {
            return Ok(());
        }
        let is_known = known.is_some_and(|known| known.revision == self.header.revision);
        let stored = part.value(&row);
        let is_stored = tx.revision_of(&stored).map_err(from_barrier)? > 0;
        match &self.value {
            Some(value) if !(is_known && is_stored) => tx.put(&stored, value.clone()),
            None if is_stored => tx.delete(&stored),
            _ => Ok(()),
        }
        .map_err(from_barrier)?;
        if is_known {
            return Ok(());
        }
        rows::write(tx, &part.header(&id), &self.header)?;
        self.phase.map_or(Ok(()), |phase| rows::write(tx, &part.queued(phase, &id), &0_u64))
    }
}
