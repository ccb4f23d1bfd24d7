//! What a schedule has checked about its backups and its destination.

use prost::Message;

/// Part of a schedule's status. A version that does not know it drops it, and the next backup fills
/// it in again. Times are Unix milliseconds, or 0. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Checks {
    /// When a backup was last read back from the destination and found intact.
    #[prost(uint64, tag = "1")]
    pub verified_ms: u64,
    /// That backup's file name.
    #[prost(string, tag = "2")]
    pub verified_name: String,
    /// Whether it was read from another machine.
    #[prost(bool, tag = "3")]
    pub is_off_machine: bool,
    /// Why the latest backup is not verified, if it is not.
    #[prost(string, tag = "4")]
    pub verify_error: String,
    /// Why the destination refused a multipart upload, although it took a single request.
    #[prost(string, tag = "5")]
    pub multipart_error: String,
    /// When backups were last deleted to make room.
    #[prost(uint64, tag = "6")]
    pub thinned_ms: u64,
    /// When the first of the current consecutive failures began.
    #[prost(uint64, tag = "7")]
    pub failing_since_ms: u64,
    /// The latest backups that were opened, oldest first.
    #[prost(message, repeated, tag = "8")]
    opened: Vec<OpenedBackup>,
}

/// A backup that was checked whole, and whose keyring was decrypted, before it was stored.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OpenedBackup {
    /// The start of the file's SHA-256. No route returns it, so only a holder of the file knows it.
    #[prost(bytes = "vec", tag = "1")]
    digest: Vec<u8>,
    /// When it was taken.
    #[prost(uint64, tag = "2")]
    pub taken_ms: u64,
}

impl Checks {
    /// Remembers an opened backup by its SHA-256, and forgets the oldest beyond the limit.
    pub fn record_opened(&mut self, sha256: &[u8; 32], taken_ms: u64) {
        self.opened.push(OpenedBackup { digest: sha256[..DIGEST_BYTES].to_vec(), taken_ms });
        self.opened.drain(..self.opened.len().saturating_sub(OPENED_MAX));
    }

    /// Finds the opened backup of which a file with this SHA-256 is a copy.
    pub fn find_opened(&self, sha256: &[u8; 32]) -> Option<&OpenedBackup> {
        self.opened.iter().find(|opened| opened.digest == sha256[..DIGEST_BYTES])
    }
}

const DIGEST_BYTES: usize = 16;
/// Bounds the stored status to about 3 kB.
const OPENED_MAX: usize = 100;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ScheduleStatus;
    use crate::schedule::checks_mut;

    #[test]
    fn only_the_latest_backups_are_remembered() {
        let mut checks = Checks::default();
        (0..=100).for_each(|number| checks.record_opened(&[number; 32], number.into()));
        let taken = |number| checks.find_opened(&[number; 32]).map(|it| it.taken_ms);
        assert_eq!([0, 1, 100, 101].map(taken), [None, Some(1), Some(100), None]);
    }

    #[test]
    fn the_stored_format_is_stable() {
        let mut status = ScheduleStatus::default();
        *checks_mut(&mut status) = Checks {
            verified_ms: 1,
            verified_name: "n".into(),
            is_off_machine: true,
            verify_error: "v".into(),
            multipart_error: "m".into(),
            thinned_ms: 2,
            failing_since_ms: 3,
            opened: Vec::new(),
        };
        checks_mut(&mut status).record_opened(&[9; 32], 4);
        let golden =
            format!("5a27080112016e18012201762a016d3002380342140a10{}1004", "09".repeat(16));
        assert_eq!(hex::encode(status.encode_to_vec()), golden);
    }
}
