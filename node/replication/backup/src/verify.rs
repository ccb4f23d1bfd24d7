//! Backup verification.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use conclave_store::disk::RealDisk;
use conclave_store::snapshot::{SnapshotReader, SnapshotStore};
use flate2::bufread::GzDecoder;
use ring::digest::{Context, SHA256};

use crate::archive::{META, Members, SIGNATURE, STATE, SUMS};
use crate::frames::{self, CHUNK_BYTES};
use crate::write::sums;
use crate::{BackupError, Manifest, PublicKey, SpoolDir, changed, layout, manifest, sign};

/// A fully verified backup.
pub struct Verified {
    /// Its metadata.
    pub manifest: Manifest,
    /// The signing key. **The caller must check that it is trusted.**
    pub signed_by: PublicKey,
    /// Its state, chunk by chunk.
    pub state: SnapshotReader,
    _dir: SpoolDir,
}

/// Verifies the layout, checksums, signature and state of a backup, unpacking the state into `dir`.
/// Blocks while it reads the entire file.
///
/// # Errors
/// The first failed check.
pub fn verify(archive: File, dir: SpoolDir) -> Result<Verified, BackupError> {
    let archive_bytes = archive.metadata()?.len();
    let mut members = open(BufReader::with_capacity(CHUNK_BYTES, archive))?;
    let meta = members.read_member(META, manifest::BYTES_MAX)?;
    let manifest = Manifest::decode(&meta)?;
    let state_path = state_path(dir.path(), manifest.index);
    let state_digest = unpack_state(&mut members, &manifest, archive_bytes, &state_path)?;
    let found_sums = members.read_member(SUMS, SUMS_BYTES_MAX)?;
    let signature_file = members.read_member(SIGNATURE, sign::BYTES_MAX)?;
    check_end(members)?;
    if found_sums != sums(&meta, state_digest.as_ref()) {
        return Err(changed("its content does not match SHA256SUMS"));
    }
    let signed_by = sign::signer(&signature_file, &found_sums)?;
    if manifest.backup_key != signed_by.to_string() {
        return Err(changed("meta.json names another key than the one that signed"));
    }
    let state = open_state(dir.path(), &manifest)?;
    Ok(Verified { manifest, signed_by, state, _dir: dir })
}

impl Verified {
    /// Checks that `wanted` signed the backup. `None` accepts any signer.
    ///
    /// # Errors
    /// [`BackupError::OtherKey`].
    pub fn check_signer(&self, wanted: Option<PublicKey>) -> Result<(), BackupError> {
        match wanted {
            Some(wanted) if wanted != self.signed_by => {
                Err(BackupError::OtherKey { found: self.signed_by, wanted })
            }
            _ => Ok(()),
        }
    }
}

/// Reads the manifest **without verifying it**.
///
/// # Errors
/// The file does not start with a manifest.
pub fn inspect(archive: File) -> Result<Manifest, BackupError> {
    let mut members = open(BufReader::new(archive))?;
    Manifest::decode(&members.read_member(META, manifest::BYTES_MAX)?)
}

/// Checks the start of the file, because the decoder reports any short file as truncated.
fn open(mut reader: BufReader<File>) -> Result<Members<GzDecoder<BufReader<File>>>, BackupError> {
    match reader.fill_buf()? {
        [] => return Err(layout("the file is empty")),
        [0x1f] | [0x1f, 0x8b, ..] => {}
        _ => return Err(layout("the file has another format")),
    }
    Ok(Members::new(GzDecoder::new(reader)))
}

/// Unpacks the state file and returns its digest.
fn unpack_state(
    members: &mut Members<impl io::Read>,
    manifest: &Manifest,
    archive_bytes: u64,
    path: &Path,
) -> Result<ring::digest::Digest, BackupError> {
    let bytes_max = archive_bytes.saturating_mul(EXPANSION_MAX).saturating_add(SLACK_BYTES);
    let bytes = members.begin(STATE, bytes_max)?;
    if bytes != frames::member_bytes(manifest) {
        return Err(changed("the state's length does not match meta.json"));
    }
    fs::create_dir_all(path.parent().expect("the state lies in a directory"))?;
    let mut file = File::create_new(path)?;
    let mut digest = Context::new(&SHA256);
    let (mut left, mut buffer) = (manifest.state_bytes, vec![0; CHUNK_BYTES]);
    while left > 0 {
        let prefix = frames::prefix(manifest, left);
        let read = members.read_some(prefix.len() as u64, &mut buffer)?;
        if buffer[..read] != prefix {
            return Err(changed("a frame of the state is invalid"));
        }
        digest.update(&prefix);
        let read = members.read_some(left, &mut buffer)?;
        digest.update(&buffer[..read]);
        file.write_all(&buffer[..read])?;
        left -= read as u64;
    }
    members.finish(bytes)?;
    Ok(digest.finish())
}

/// Rejects trailing data in the archive or after the gzip stream.
fn check_end(members: Members<GzDecoder<BufReader<File>>>) -> Result<(), BackupError> {
    let mut rest = members.end()?.into_inner();
    if io::Read::read(&mut rest, &mut [0])? == 0 {
        return Ok(());
    }
    Err(layout("unexpected data after the end of the archive"))
}

/// Opens the unpacked snapshot, which verifies it and its state hash, and compares it with the
/// manifest.
fn open_state(dir: &Path, manifest: &Manifest) -> Result<SnapshotReader, BackupError> {
    let store = SnapshotStore::open(Arc::new(RealDisk::open(dir)?))?;
    let Some(state) = store.latest()? else { return Err(layout("it has no state")) };
    manifest.check(state.header())?;
    Ok(state)
}

fn state_path(dir: &Path, index: u64) -> PathBuf {
    dir.join("snapshots").join(format!("{index:020}-{:020}.snapshot", 0))
}

/// The path of the only snapshot file under `dir`.
pub(crate) fn find_state(dir: &Path) -> io::Result<PathBuf> {
    for entry in fs::read_dir(dir.join("snapshots"))? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "snapshot") {
            return Ok(path);
        }
    }
    Err(io::Error::new(io::ErrorKind::NotFound, "the snapshot just written is missing"))
}

/// Guards against decompression bombs. Real backups are ciphertext and do not compress.
const EXPANSION_MAX: u64 = 4;
const SLACK_BYTES: u64 = 1 << 20;
const SUMS_BYTES_MAX: u64 = 512;
