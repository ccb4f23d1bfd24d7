//! A private, writable copy of a backup in the spool, into which a restore merges the running state.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use conclave_barrier::ledger::{
    Batch, BoxFuture, Child, Committed, Key, Ledger, LedgerError, LedgerView, ReadPoint, Write,
};
use conclave_core::Error;
use conclave_lost_writes::internal::RowFilter;
use conclave_proto::v1;
use conclave_store::snapshot::SnapshotReader;
use conclave_store::state::{
    COMMAND_BYTES_MAX, EngineKind, Export, InvalidCommand, State, VALUE_BYTES_MAX, row_record_key,
    validate,
};
use prost::Message as _;

use crate::backup::SpoolDir;
use crate::data_dir::open_state_in;
use crate::errors::internal;
use crate::ledger::{from_outcome, into_command, view_of};

/// A state machine that applies each commit at once, without Raft. Dropping it deletes its files.
pub(super) struct BackupCopy {
    state: State,
    /// The cluster time of all its commits.
    now_ms: u64,
    applying: Mutex<()>,
    _dir: SpoolDir,
}

impl BackupCopy {
    /// Imports `backup` into `dir`. Also returns a filter for the rows in which `running` differs from
    /// it. It blocks.
    pub(super) fn import(
        backup: &SnapshotReader,
        running: &State,
        (dir, now_ms): (SpoolDir, u64),
    ) -> anyhow::Result<(Arc<Self>, RowFilter)> {
        let state = open_state_in(dir.path(), EngineKind::Redb, CACHE_BYTES, [0; 16])?;
        let mut reader = backup.clone().danger_unchecked();
        let mut import = state.import(reader.header().clone())?;
        let mut differences = running.export().ok().map(Differences::new);
        while let Some(chunk) = reader.next_chunk()? {
            differences = differences.and_then(|it| it.compare(&chunk.records));
            import.push(chunk)?;
        }
        import.finish()?;
        // Without the list, the merge compares every row.
        let keys = differences.and_then(Differences::finish);
        let differs = move |directory: &[Bytes], flat: bool, page: &mut Vec<Child>| {
            let Some(keys) = &keys else { return };
            // A record's key ends with its name, so the directory is hashed only once.
            let prefix = row_record_key(&[directory, &[Bytes::new()]].concat(), flat);
            page.retain(|it| it.directory || keys.contains(&[&prefix[..], &it.name].concat()[..]));
        };
        Ok((
            Arc::new(Self { state, now_ms, applying: Mutex::new(()), _dir: dir }),
            Arc::new(differs),
        ))
    }

    /// Adds the last rows, and exports the result.
    pub(super) fn finish(&self, rows: Vec<(Key, Bytes)>) -> Result<Export, Error> {
        let writes = rows.into_iter().map(|(key, value)| Write { key, value: Some(value) });
        match self
            .apply(Batch { writes: writes.collect(), ..Batch::default() })
            .map_err(internal)?
        {
            Committed::Applied { .. } => self.state.export().map_err(internal),
            _ => Err(Error::internal("the merged backup has refused a write")),
        }
    }

    fn apply(&self, batch: Batch) -> Result<Committed, LedgerError> {
        let command = v1::Command { stamped_ms: self.now_ms, ..into_command(batch) };
        let encoded = command.encode_to_vec();
        validate(&command, encoded.len()).map_err(|error| match error {
            InvalidCommand::CommandTooLong { bytes } => {
                LedgerError::TooLarge { bytes, bytes_max: COMMAND_BYTES_MAX }
            }
            InvalidCommand::ValueTooLong { bytes } => {
                LedgerError::TooLarge { bytes, bytes_max: VALUE_BYTES_MAX }
            }
            other => LedgerError::Invalid(other.to_string()),
        })?;
        let _applying = self.applying.lock().unwrap_or_else(PoisonError::into_inner);
        let last = self.state.applied_id().unwrap_or_default();
        let id = v1::LogId { index: last.index + 1, ..last };
        let payload = Some(v1::entry::Payload::Command(encoded.into()));
        let outcome = self.state.apply(&v1::Entry { id: Some(id), payload });
        Ok(from_outcome(id.index, outcome.map_err(|it| LedgerError::Damaged(it.to_string()))?))
    }
}

impl Ledger for BackupCopy {
    fn view(&self) -> Arc<dyn LedgerView> {
        view_of(&self.state)
    }

    fn read_barrier(&self) -> BoxFuture<'_, Result<ReadPoint, LedgerError>> {
        Box::pin(std::future::ready(self.write_point().ok_or(LedgerError::Unavailable)))
    }

    fn write_point(&self) -> Option<ReadPoint> {
        Some(ReadPoint { revision: self.state.applied_id()?.index, leader_ms: self.now_ms })
    }

    fn commit(&self, batch: Batch) -> BoxFuture<'_, Result<Committed, LedgerError>> {
        Box::pin(async move { self.apply(batch) })
    }
}

/// Finds the records that differ between the running state and a backup. Both are sorted, so it reads
/// each once, and decrypts nothing. Each step returns `None` if that state cannot be read, or if too
/// many records differ.
struct Differences {
    running: Export,
    unread: std::vec::IntoIter<v1::SnapshotRecord>,
    keys: BTreeSet<Bytes>,
}

impl Differences {
    fn new(running: Export) -> Self {
        Self { running, unread: Vec::new().into_iter(), keys: BTreeSet::new() }
    }

    /// Compares the backup's next records.
    fn compare(mut self, records: &[v1::SnapshotRecord]) -> Option<Self> {
        for theirs in records {
            let mut is_equal = false;
            while let Some(own) = self.next_up_to(Some(&theirs.key)).ok()? {
                is_equal = own.key == theirs.key && own.value == theirs.value;
                if !is_equal {
                    self.add(&own.key)?;
                }
            }
            if !is_equal {
                self.add(&theirs.key)?;
            }
        }
        Some(self)
    }

    fn finish(mut self) -> Option<BTreeSet<Bytes>> {
        while let Some(own) = self.next_up_to(None).ok()? {
            self.add(&own.key)?;
        }
        Some(self.keys)
    }

    /// Takes the running state's next record, unless it sorts after `last`.
    fn next_up_to(&mut self, last: Option<&Bytes>) -> anyhow::Result<Option<v1::SnapshotRecord>> {
        if self.unread.as_slice().is_empty() {
            self.unread = self.running.next_chunk()?.unwrap_or_default().records.into_iter();
        }
        let first = self.unread.as_slice().first();
        let is_due = first.is_some_and(|own| last.is_none_or(|last| own.key <= *last));
        Ok(if is_due { self.unread.next() } else { None })
    }

    fn add(&mut self, key: &[u8]) -> Option<()> {
        // A slice would keep its whole chunk in memory.
        self.keys.insert(Bytes::copy_from_slice(key));
        (self.keys.len() <= DIFFERENCES_MAX).then_some(())
    }
}

const CACHE_BYTES: u64 = 32 << 20;
/// They take about 64 MiB.
const DIFFERENCES_MAX: usize = 500_000;
