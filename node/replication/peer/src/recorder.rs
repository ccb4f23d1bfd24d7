//! Records peer traffic without TLS.
//!
//! Tests search the recording for secrets.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use anyhow::Context as _;

/// Appends the decrypted traffic of all connections to one file, interleaved.
///
/// Writes are synchronous, so recording slows the node.
pub struct FrameRecorder {
    file: Mutex<File>,
    failed: AtomicBool,
}

impl FrameRecorder {
    /// Opens or creates the file, with mode 0600.
    ///
    /// # Errors
    /// An I/O error, with the path.
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        let file = conclave_system::files::append(path)
            .with_context(|| format!("opening {} to record peer frames", path.display()))?;
        Ok(Self { file: Mutex::new(file), failed: AtomicBool::new(false) })
    }

    /// Appends `bytes`. A failure is logged once and otherwise ignored.
    pub(crate) fn record(&self, bytes: &[u8]) {
        let mut file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        if let Err(error) = file.write_all(bytes)
            && !self.failed.swap(true, Ordering::Relaxed)
        {
            tracing::error!(%error, "peer frames are not recorded completely; the recording is void");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_failure_is_not_fatal() {
        let full = Path::new("/dev/full");
        let recorder = FrameRecorder {
            file: Mutex::new(File::options().append(true).open(full).expect("it exists")),
            failed: AtomicBool::new(false),
        };
        recorder.record(b"x");
        recorder.record(b"y");
        assert!(recorder.failed.load(Ordering::Relaxed));
    }
}
