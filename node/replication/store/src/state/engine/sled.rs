//! The optional sled storage engine.
//!
//! sled's `flush` is not an fsync, and a power cut can tear its data. Opening the state therefore
//! verifies it against the stored hash of all records, and a sled flush never justifies purging the
//! Raft log. sled runs in its default mode, because its crash behavior was measured in that mode.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;

use super::sled_files::SledFiles;
use super::sled_watchdog::{SledWatchdog, exit_process};
use super::{EngineError, StateEngine, Verified, Writes};

/// A sled database in one directory.
pub(crate) struct SledEngine {
    db: sled::Db,
    files: SledFiles,
    watchdog: SledWatchdog,
    /// Serializes writes, to avoid a deadlock in sled's thread pool.
    write_lock: Mutex<()>,
    /// Set once a page fails sled's own checksum.
    corrupted: AtomicBool,
}

impl SledEngine {
    /// Opens or creates the database in `path`, with a page cache of up to `cache_bytes`. sled
    /// rounds each page's size up to a power of two.
    ///
    /// # Errors
    /// If sled fails or, in a build that unwinds, panics. Corrupt files can also make it hang, so
    /// the caller needs a timeout, and must detect a crash during this call at the next start.
    pub(crate) fn open(path: &Path, cache_bytes: u64) -> Result<Self, EngineError> {
        let config = sled::Config::new()
            .path(path)
            .cache_capacity(cache_bytes)
            .segment_size(SEGMENT_BYTES)
            .flush_every_ms(None)
            .print_profile_on_drop(false);
        let mut tries = 0;
        loop {
            match catch_unwind(AssertUnwindSafe(|| config.open())) {
                Ok(Ok(db)) => {
                    let watchdog = SledWatchdog::start(WRITE_TIMEOUT, exit_process)
                        .map_err(|error| EngineError(error.to_string()))?;
                    let (files, write_lock) = (SledFiles::new(path), Mutex::default());
                    return Ok(Self {
                        db,
                        files,
                        watchdog,
                        write_lock,
                        corrupted: AtomicBool::new(false),
                    });
                }
                // The previous owner, or a child that it has just forked, may briefly still hold
                // sled's lock. The data directory's lock already guarantees exclusive access.
                Ok(Err(error)) if is_locked(&error) && tries < LOCK_TRIES_MAX => {
                    tries += 1;
                    std::thread::sleep(LOCK_RETRY_INTERVAL);
                }
                Ok(Err(error)) => return Err(failure(&error)),
                Err(_) => return Err(EngineError("sled panicked while opening its files".into())),
            }
        }
    }
}

impl SledEngine {
    /// Reads `key` once per [`TOUCH_BYTES`] accessed, to make sled enforce its cache limit.
    ///
    /// sled updates its LRU only when one of 256 queues holds 64 accesses, and a leaf has up to 16
    /// items of any size. So 16,384 leaves that were accessed once stay in memory regardless of the
    /// cache size: 512 MiB with large values. Extra accesses fill the queues sooner, in proportion
    /// to the values' size.
    fn touch(&self, key: &[u8], bytes: &mut usize) -> Result<(), EngineError> {
        while *bytes >= TOUCH_BYTES {
            *bytes -= TOUCH_BYTES;
            self.db.get(key).map_err(|error| self.failure(&error))?;
        }
        Ok(())
    }

    fn failure(&self, error: &sled::Error) -> EngineError {
        if matches!(error, sled::Error::Corruption { .. }) {
            self.corrupted.store(true, Ordering::Release);
        }
        failure(error)
    }
}

fn is_locked(error: &sled::Error) -> bool {
    matches!(error, sled::Error::Io(io) if io.to_string().contains("could not acquire lock"))
}

impl StateEngine for SledEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let Some(value) = self.db.get(key).map_err(|error| self.failure(&error))? else {
            return Ok(None);
        };
        self.touch(key, &mut value.len())?;
        Ok(Some(Bytes::copy_from_slice(&value)))
    }

    fn range(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>, EngineError> {
        if from >= to {
            return Ok(Vec::new());
        }
        let pair = |pair: sled::Result<(sled::IVec, sled::IVec)>| match pair {
            Ok((key, value)) => Ok((key.to_vec(), value.to_vec())),
            Err(error) => Err(self.failure(&error)),
        };
        let pairs: Vec<_> =
            self.db.range(from..to).take(limit).map(pair).collect::<Result<_, _>>()?;
        let mut bytes = 0;
        for (key, value) in &pairs {
            bytes += value.len();
            self.touch(key, &mut bytes)?;
        }
        Ok(pairs)
    }

    fn write(&self, writes: Writes) -> Result<(), EngineError> {
        let mut batch = sled::Batch::default();
        let mut touches = Vec::new();
        let mut bytes = 0;
        for (key, value) in writes {
            let Some(value) = value else {
                batch.remove(key);
                continue;
            };
            if value.len() >= SHORT_BYTES {
                bytes += value.len();
            }
            if bytes >= TOUCH_BYTES {
                touches.push((key.clone(), std::mem::take(&mut bytes)));
            }
            batch.insert(key, value);
        }
        let _guard = self.write_lock.lock().expect("sled's panics end the process");
        let _writing = self.watchdog.writing();
        self.db.apply_batch(batch).map_err(|error| self.failure(&error))?;
        // Flush, so that sled's thread pool is idle before the next write.
        self.db.flush().map_err(|error| self.failure(&error))?;
        touches.into_iter().try_for_each(|(key, mut bytes)| self.touch(&key, &mut bytes))
    }

    fn flush(&self) -> Result<(), EngineError> {
        let _writing = self.watchdog.writing();
        self.db.flush().map(|_| ()).map_err(|error| self.failure(&error))
    }

    fn verify(&self, bytes_max: usize) -> Result<Verified, EngineError> {
        let flush = || self.flush().map_err(std::io::Error::other);
        let verified = self.files.verify(bytes_max, &flush);
        verified.map_err(|error| EngineError(error.to_string()))
    }

    fn is_corrupted(&self) -> bool {
        self.corrupted.load(Ordering::Acquire)
    }

    fn clear(&self) -> Result<(), EngineError> {
        let _writing = self.watchdog.writing();
        self.db.clear().map_err(|error| self.failure(&error))
    }

    fn size_bytes(&self) -> u64 {
        self.db.size_on_disk().unwrap_or(0)
    }
}

fn failure(error: &sled::Error) -> EngineError {
    EngineError(error.to_string())
}

/// The write timeout: 40 times the longest write measured on a slow disk.
const WRITE_TIMEOUT: Duration = Duration::from_secs(120);
/// The name of sled's main file.
pub(super) const FILE: &str = "db";
/// sled's default segment size. It is set explicitly because [`SledFiles`] parses the segments.
pub(super) const SEGMENT_BYTES: usize = 512 << 10;
/// Bytes per extra read in [`SledEngine::touch`]. Large values are stored in parts, each about four
/// times this size.
const TOUCH_BYTES: usize = 1 << 10;
/// Writing a smaller value needs no [`SledEngine::touch`], because a write already accesses its
/// tree leaf twice (a read does so once).
const SHORT_BYTES: usize = 2 * TOUCH_BYTES;
const LOCK_TRIES_MAX: u32 = 100;
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(20);
