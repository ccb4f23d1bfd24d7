//! Streams a backup.

use std::fs::File;
use std::io::{self, Read};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use bytes::Bytes;
use conclave_proto::v1::SnapshotHeader;
use conclave_store::disk::RealDisk;
use conclave_store::snapshot::{SnapshotError, SnapshotStore, SnapshotStream};
use conclave_store::state::{Export, State, StateError};
use ring::digest::{Context, SHA256, digest};

use crate::archive::{BLOCK_BYTES, END_BYTES, META, SIGNATURE, STATE, SUMS, header, padding};
use crate::frames::{self, CHUNK_BYTES};
use crate::gzip::Gzip;
use crate::manifest::{FORMAT_FRAMED, ManifestInfo};
use crate::{BackupError, BackupKey, Manifest, SpoolDir, verify};

/// Produces a backup on demand, one chunk at a time.
pub struct BackupWriter {
    gzip: Option<Gzip>,
    manifest: Manifest,
    mtime_seconds: u64,
    key: BackupKey,
    state: AssertUnwindSafe<Box<dyn Read + Send + Sync>>,
    left: u64,
    digest: Context,
    stage: Stage,
    _dir: Option<SpoolDir>,
}

#[derive(Debug, Clone, Copy)]
enum Stage {
    Meta,
    State,
    Sums,
}

/// The metadata that a node adds to a backup.
#[derive(Clone)]
pub struct BackupInfo {
    /// The cluster ID.
    pub cluster_id: [u8; 16],
    /// The cluster's display name.
    pub cluster_name: String,
    /// The term of the active data key.
    pub keyring_term: u32,
    /// The creation time, in Unix milliseconds.
    pub now_ms: u64,
}

impl BackupWriter {
    /// Exports the current state into `dir` and verifies the copy. Blocks as long as a snapshot.
    ///
    /// # Errors
    /// An I/O or state error.
    pub fn begin(
        state: &State,
        info: BackupInfo,
        key: BackupKey,
        dir: SpoolDir,
    ) -> Result<Self, BackupError> {
        let disk = Arc::new(RealDisk::open(dir.path())?);
        let store = SnapshotStore::open(disk)?;
        let snapshot = export(state, |export| store.save(export, &info.cluster_id))?;
        let file = File::open(verify::find_state(dir.path())?)?;
        let state_bytes = file.metadata()?.len();
        let writer = Self::new(snapshot.header(), info, key, Box::new(file), state_bytes);
        Ok(Self { _dir: Some(dir), ..writer })
    }

    /// Like [`Self::begin`], but needs no disk space for a copy. It reads the state twice, and the
    /// state keeps the old versions of changed records until the writer is dropped.
    ///
    /// # Errors
    /// A state error.
    pub fn begin_streaming(
        state: &State,
        info: BackupInfo,
        key: BackupKey,
    ) -> Result<Self, BackupError> {
        let stream = export(state, |export| SnapshotStream::new(export, &info.cluster_id))?;
        let (header, state_bytes) = (stream.header().clone(), stream.file_bytes());
        Ok(Self::new(&header, info, key, Box::new(stream), state_bytes))
    }

    fn new(
        header: &SnapshotHeader,
        info: BackupInfo,
        key: BackupKey,
        state: Box<dyn Read + Send + Sync>,
        state_bytes: u64,
    ) -> Self {
        let fields = ManifestInfo {
            created: conclave_duration::checked_rfc3339(info.now_ms).unwrap_or_default(),
            cluster_name: info.cluster_name,
            keyring_term: info.keyring_term,
            state_bytes,
            backup_key: key.public(),
        };
        Self {
            gzip: Some(Gzip::new()),
            left: state_bytes,
            manifest: Manifest::new(header, fields),
            mtime_seconds: info.now_ms / 1000,
            key,
            state: AssertUnwindSafe(state),
            digest: Context::new(&SHA256),
            stage: Stage::Meta,
            _dir: None,
        }
    }

    /// Selects format 2, which Vault's CLI can inspect and 0.2.0 cannot read. **Call it before the
    /// first [`Self::next_piece`].**
    #[must_use]
    pub fn framed(mut self) -> Self {
        self.manifest.format = FORMAT_FRAMED;
        self
    }

    /// The next chunk, or `None` at the end. The first one includes all of [`crate::GZIP_HEADER`].
    ///
    /// # Errors
    /// An I/O error, which invalidates the earlier chunks.
    pub fn next_piece(&mut self) -> io::Result<Option<Bytes>> {
        let Some(mut gzip) = self.gzip.take() else { return Ok(None) };
        let member_bytes = frames::member_bytes(&self.manifest);
        match self.stage {
            Stage::Meta => {
                self.write_member(&mut gzip, META, &self.manifest.encode());
                gzip.write(&header(STATE, member_bytes, self.mtime_seconds));
                self.stage = Stage::State;
            }
            Stage::State if self.left > 0 => self.write_state(&mut gzip)?,
            Stage::State => {
                gzip.write(&vec![0; padding(member_bytes)]);
                self.stage = Stage::Sums;
            }
            Stage::Sums => return Ok(Some(self.finish(gzip))),
        }
        let chunk = gzip.take();
        self.gzip = Some(gzip);
        Ok(Some(chunk))
    }

    fn write_member(&self, gzip: &mut Gzip, name: &str, content: &[u8]) {
        let bytes = content.len() as u64;
        gzip.write(&header(name, bytes, self.mtime_seconds));
        gzip.write(content);
        gzip.write(&[0; BLOCK_BYTES][..padding(bytes)]);
    }

    fn write_state(&mut self, gzip: &mut Gzip) -> io::Result<()> {
        let room = usize::try_from(self.left).unwrap_or(usize::MAX).min(CHUNK_BYTES);
        let mut chunk = frames::prefix(&self.manifest, self.left);
        let start = chunk.len();
        chunk.resize(start + room, 0);
        self.state.read_exact(&mut chunk[start..])?;
        self.digest.update(&chunk);
        self.left -= room as u64;
        gzip.write(&chunk);
        Ok(())
    }

    fn finish(&self, mut gzip: Gzip) -> Bytes {
        let sums = sums(&self.manifest.encode(), self.digest.clone().finish().as_ref());
        self.write_member(&mut gzip, SUMS, &sums);
        self.write_member(&mut gzip, SIGNATURE, &self.key.sign(&sums));
        gzip.write(&[0; END_BYTES]);
        gzip.finish()
    }
}

/// Exports the state, restarting if concurrent writes expire the view.
fn export<T>(
    state: &State,
    save: impl Fn(Export) -> Result<T, SnapshotError>,
) -> Result<T, BackupError> {
    let mut attempt = 0;
    loop {
        attempt += 1;
        let export = state.export().map_err(SnapshotError::from)?;
        match save(conclave_store::internal::without_era(export)) {
            Err(SnapshotError::State(StateError::ViewExpired)) if attempt < ATTEMPTS_MAX => {}
            saved => return Ok(saved?),
        }
    }
}

/// The content of `SHA256SUMS`.
pub(crate) fn sums(meta: &[u8], state_digest: &[u8]) -> Vec<u8> {
    let meta = hex::encode(digest(&SHA256, meta));
    format!("{meta}  {META}\n{}  {STATE}\n", hex::encode(state_digest)).into_bytes()
}

const ATTEMPTS_MAX: u32 = 5;
