//! The records that a restore installs: those of a backup, or of the state that was merged into it.

use conclave_core::Error;
use conclave_proto::v1::{SnapshotHeader, SnapshotRecord};
use conclave_store::snapshot::SnapshotReader;
use conclave_store::state::Export;

use super::Replacement;
use crate::errors::internal;

/// Records in the order of their keys.
pub(crate) struct Records<'a> {
    /// Has their count and hash.
    pub(super) header: SnapshotHeader,
    source: Source<'a>,
}

enum Source<'a> {
    Backup(&'a mut SnapshotReader, Replacement),
    Merged(Box<Export>),
}

impl<'a> Records<'a> {
    /// The records of a backup, with further rows. It blocks.
    pub(crate) fn of_backup(
        state: &'a mut SnapshotReader,
        added: Replacement,
    ) -> Result<Self, Error> {
        Ok(Self { header: added.header(state)?, source: Source::Backup(state, added) })
    }

    /// The records of a state that was made from the backup with this header.
    pub(crate) fn of_merge(export: Export, backup: &SnapshotHeader) -> Self {
        let (cluster_id, snapshot_id) = (backup.cluster_id.clone(), backup.snapshot_id.clone());
        let header = SnapshotHeader { cluster_id, snapshot_id, ..export.header().clone() };
        Self { header, source: Source::Merged(Box::new(export)) }
    }

    /// Reads the next records, and returns whether they are the last. It blocks.
    pub(super) fn next_part(&mut self) -> Result<(Vec<SnapshotRecord>, bool), Error> {
        let chunk = match &mut self.source {
            Source::Backup(state, _) => state.next_chunk().map_err(internal)?,
            Source::Merged(export) => export.next_chunk().map_err(internal)?,
        };
        let ended = chunk.is_none();
        let mut records = chunk.map(|chunk| chunk.records).unwrap_or_default();
        if let Source::Backup(_, added) = &mut self.source {
            added.splice(&mut records, ended);
        }
        Ok((records, ended))
    }
}
