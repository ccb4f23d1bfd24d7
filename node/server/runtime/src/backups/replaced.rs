//! The states that restores have replaced. The leader of each keeps it as a backup file in its data
//! directory, until an operator acknowledges the report of lost writes.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use conclave_barrier::ledger::Ledger as _;
use conclave_core::Error;
use conclave_lost_writes::internal::is_released;

use super::{Backups, from_io};
use crate::backup::{BackupWriter, SpoolDir};
use crate::errors::internal;
use crate::failure_streak::FailureStreak;
use crate::phase::Phase;

/// The file `replaced/before-epoch-EPOCH-ID.snap`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ReplacedFile {
    /// The epoch that the restore begins.
    epoch: u64,
    /// `EPOCH-ID`, which is also its name in the report of lost writes.
    pub(super) branch: String,
    pub(super) path: PathBuf,
}

impl ReplacedFile {
    pub(super) fn new(data_dir: &Path, epoch: u64, id: u32) -> Self {
        let branch = format!("{epoch}-{id}");
        let directory = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.into());
        let path = directory.join(DIRECTORY).join(format!("{PREFIX}{branch}{SUFFIX}"));
        Self { epoch, branch, path }
    }

    /// Lists the node's files, oldest first.
    fn all(data_dir: &Path) -> Vec<Self> {
        let parse = |name: &str| {
            let (epoch, id) = name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?.split_once('-')?;
            Some(Self::new(data_dir, epoch.parse().ok()?, id.parse().ok()?))
        };
        let entries = fs::read_dir(data_dir.join(DIRECTORY)).into_iter().flatten().flatten();
        let mut all = Vec::from_iter(entries.filter_map(|it| parse(it.file_name().to_str()?)));
        all.sort();
        all
    }

    /// Writes the file durably. It appears only once it is complete. It blocks.
    pub(super) fn write(&self, mut backup: BackupWriter, spool: &SpoolDir) -> io::Result<()> {
        let (draft, directory) = (spool.path().join("replaced"), self.path.with_file_name(""));
        let mut file = crate::files::append(&draft)?;
        while let Some(piece) = backup.next_piece()? {
            file.write_all(&piece)?;
        }
        file.sync_all()?;
        crate::files::restrict_dir(&directory)?;
        fs::rename(draft, &self.path)?;
        directory.ancestors().take(2).try_for_each(|it| File::open(it)?.sync_all())
    }

    /// Deletes the file of a restore that has not taken place. A later round catches a failure.
    pub(super) fn discard(&self) {
        drop(fs::remove_file(&self.path));
    }

    /// Deletes files until [`FILES_MAX`] are left, so that repeated restores do not fill the disk. The
    /// oldest stays, because it has the state from before all of them. Returns warnings.
    pub(super) fn thin_out(data_dir: &Path) -> Vec<String> {
        let all = Self::all(data_dir);
        let surplus = all.iter().skip(1).take(all.len().saturating_sub(FILES_MAX));
        let deleted = surplus.filter(|it| fs::remove_file(&it.path).is_ok());
        let warning = |it: &Self| {
            format!(
                "A node keeps {FILES_MAX} replaced states, so {} is deleted.",
                it.path.display()
            )
        };
        deleted.map(warning).collect()
    }
}

impl Backups {
    pub(crate) fn spawn(self: &Arc<Self>) {
        let failures = FailureStreak::default();
        self.base.spawn_periodic("replaced states", self, INTERVAL, failures, |this, failures| {
            Box::pin(
                async move { failures.report("deleting a replaced state", &this.tidy().await) },
            )
        });
    }

    /// Deletes the files whose report is acknowledged, and those of restores that a crash has ended.
    async fn tidy(&self) -> Result<(), Error> {
        let files = ReplacedFile::all(&self.base.config.storage.path);
        let Phase::Unsealed(running, _) = self.base.phase() else { return Ok(()) };
        // Without a quorum, the node cannot know whether its last restore was committed.
        if files.is_empty() || running.ledger.read_barrier().await.is_err() {
            return Ok(());
        }
        let is_idle =
            self.permits.restores.available_permits() > 0 && !running.state.is_restoring();
        let (core, epoch) = (self.base.core()?, running.state.applied().epoch);
        for file in files {
            if is_idle && file.epoch > epoch || is_released(core.kernel(), &file.branch)? {
                match fs::remove_file(&file.path) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => {
                        return Err(internal(error));
                    }
                    _ => tracing::info!(path = %file.path.display(), "deleted a replaced state"),
                }
            }
        }
        Ok(())
    }

    /// Saves the running state to `file`, and returns what `meanwhile` does. It blocks.
    pub(super) fn keep_while<T>(
        &self,
        file: &ReplacedFile,
        export: impl FnOnce() -> io::Result<BackupWriter> + Send,
        meanwhile: impl FnOnce() -> T,
    ) -> (Result<(), Error>, T) {
        let save = || file.write(export()?, &self.spool.make_dir()?);
        std::thread::scope(|scope| {
            let saving =
                std::thread::Builder::new().name("keep-state".into()).spawn_scoped(scope, save);
            let done = meanwhile();
            let panicked = |_| Err(io::Error::other("the thread that writes it has panicked"));
            (saving.and_then(|it| it.join().unwrap_or_else(panicked)).map_err(from_io), done)
        })
    }
}

const DIRECTORY: &str = "replaced";
const PREFIX: &str = "before-epoch-";
const SUFFIX: &str = ".snap";
const FILES_MAX: usize = 3;
const INTERVAL: Duration = Duration::from_secs(2);
