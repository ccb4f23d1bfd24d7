//! Running a backup schedule, and proving that a backup or a key has a copy.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Method::Post;
use crate::Route;

/// Takes a schedule's next backup now.
pub const RUN: Route<(), Ran> = Route::new(Post, "sys/storage/raft/snapshot-auto/run/:name");
/// Records that a scheduled backup has an intact copy on another machine.
pub const PROVE_BACKUP: Route<BackupProofRequest, BackupProof> =
    Route::new(Post, "sys/storage/proofs/backup");
/// Checks a copy of the static seal key, or one key share.
pub const PROVE_KEY: Route<KeyProofRequest, KeyProof> = Route::new(Post, "sys/storage/proofs/key");

/// The response of [`RUN`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Ran {
    /// Whether the backup is stored. Otherwise it continues in the background.
    pub finished: bool,
    /// Whether it was also read back and found intact.
    pub verified: bool,
}

/// The body of [`PROVE_BACKUP`].
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct BackupProofRequest {
    /// The SHA-256 of the copy, in hex. Required.
    pub sha256: Option<String>,
    /// The Linux boot ID of the machine that has the copy. The leader's is refused.
    pub boot_id: Option<String>,
}

/// The response of [`PROVE_BACKUP`]. Times are in RFC 3339.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupProof {
    /// The schedule that took the backup.
    pub schedule: String,
    pub taken: String,
    /// When a newer copy must be proven.
    pub expires: String,
}

/// The body of [`PROVE_KEY`].
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct KeyProofRequest {
    /// The static seal key, or one unseal or recovery share, in hex or base64. Required.
    pub key: Option<String>,
}

/// The response of [`PROVE_KEY`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyProof {
    /// Whether this request completed a proof.
    pub complete: bool,
    /// The number of shares that were presented; 0 for a static key.
    pub progress: u8,
    /// The number of shares that are needed; 0 for a static key.
    pub required: u8,
}
