//! `conclaved export-backup`: writes a backup of set-aside data, or of a stopped node's.
//!
//! The cluster's signing key is behind the barrier, so a one-time key signs the backup. The cluster
//! therefore never mistakes it for one of its own.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use conclave_store::disk::{Disk, RealDisk};
use conclave_store::state::{EngineKind, State};
use tempfile::NamedTempFile;

use super::check_owner;
use crate::backup::{BackupInfo, BackupKey, BackupWriter, Manifest, Spool, verify};
use crate::data_dir::{open_log, open_state_in};
use crate::ledger::view_of;
use crate::recovery::SurvivorFiles;
use crate::system::{boot_id, ports};

/// `conclaved export-backup`
#[derive(clap::Args)]
pub struct Arguments {
    /// A `set-aside-N` directory, or the data directory of a stopped node
    directory: PathBuf,
    /// Backup file to create
    file: PathBuf,
}

/// Writes and verifies the backup. The directory's data stays unchanged.
///
/// # Errors
/// The directory is in use or damaged, or the file exists or cannot be written.
pub fn run(Arguments { directory, file }: Arguments) -> anyhow::Result<()> {
    anyhow::ensure!(
        directory
            .join("node/identity")
            .try_exists()
            .with_context(|| format!("reading {}", directory.display()))?,
        "{} has no node/identity; name a set-aside-N directory or a node's data directory",
        directory.display()
    );
    anyhow::ensure!(!file.try_exists()?, "{} exists; choose another name", file.display());
    check_owner(&directory)?;
    let manifest = export(&directory, &std::path::absolute(&file)?)?;
    println!(
        "Wrote the state of epoch {} up to entry {}, signed by the one-time key\n  {}\n\
         Restore it into a separate cluster, and keep that cluster paused:\n  \
         conclave operator snapshot restore -force {}",
        manifest.epoch,
        manifest.index,
        manifest.backup_key,
        file.display()
    );
    Ok(())
}

fn export(directory: &Path, file: &Path) -> anyhow::Result<Manifest> {
    let parent = file.parent().unwrap_or(file);
    let scratch = tempfile::Builder::new().prefix(".export").tempdir_in(parent);
    let scratch = scratch.with_context(|| format!("cannot write to {}", parent.display()))?;
    let (state, cluster_id) = replay_copy(directory, scratch.path())?;
    let seal = conclave_barrier::seal_record(&*view_of(&state))?;
    let cluster_name = seal.context("the node had not received the cluster's data")?.cluster_name;
    let ports = ports();
    // The keyring is encrypted, so its term is unknown.
    let info =
        BackupInfo { cluster_id, cluster_name, keyring_term: 0, now_ms: ports.clock.wall_ms() };
    let key = BackupKey::from_seed(&BackupKey::make_seed(&ports)).expect("a new seed is valid");
    let mut writer = BackupWriter::begin_streaming(&state, info, key)?;
    let mut output = NamedTempFile::new_in(scratch.path())?;
    let writing = || format!("writing {}", file.display());
    while let Some(piece) = writer.next_piece()? {
        output.write_all(&piece).with_context(writing)?;
    }
    output.as_file().sync_all().with_context(writing)?;
    let verified = verify(output.reopen()?, Spool::open(scratch.path())?.make_dir()?)?;
    output.persist_noclobber(file).with_context(writing)?;
    fs::File::open(parent)?.sync_all().with_context(writing)?;
    Ok(verified.manifest)
}

/// Returns the state after the last entry, and the cluster ID. It works on a copy, because a node
/// whose state had applied uncommitted entries would diverge from its cluster.
fn replay_copy(directory: &Path, scratch: &Path) -> anyhow::Result<(State, [u8; 16])> {
    let lock = RealDisk::open(directory).context("the directory cannot be locked")?;
    for part in ["node", "log", "snapshots", "state", "state.damage"] {
        copy(&directory.join(part), &scratch.join(part))
            .with_context(|| format!("copying {part} to {}", scratch.display()))?;
    }
    drop(lock);
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(scratch)?);
    let files = SurvivorFiles::read(disk.clone(), || {
        let (log, writer) = open_log(&disk, boot_id())?;
        let engine = EngineKind::found_in(&scratch.join("state")).unwrap_or(EngineKind::Redb);
        Ok((log, writer, open_state_in(scratch, engine, CACHE_BYTES, boot_id())?))
    })?;
    let mut cluster_id = [0; 16];
    hex::decode_to_slice(&files.found().cluster_id, &mut cluster_id)?;
    Ok((files.apply_all()?, cluster_id))
}

/// Copies a file or directory, if it exists.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if !from.try_exists()? {
        return Ok(());
    }
    if !from.is_dir() {
        return fs::copy(from, to).map(drop);
    }
    fs::create_dir(to)?;
    fs::read_dir(from)?.try_for_each(|entry| {
        let name = entry?.file_name();
        copy(&from.join(&name), &to.join(&name))
    })
}

const CACHE_BYTES: u64 = 64 << 20;
