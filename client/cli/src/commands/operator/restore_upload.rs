//! Uploads a snapshot for a restore. A server that has the whole snapshot restores it even if its
//! client has gone, so an interruption must not look like a cancellation.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, Seek as _};
use std::path::Path;

use conclave_sdk::internal::{self, Restore, Restored};
use conclave_sdk::{Client, ErrorCode};
use tokio::signal::ctrl_c;

use crate::Failure;

/// Restores the snapshot at `path`. Ctrl-C cancels an unfinished upload; after that, only a second
/// one stops waiting for the report.
pub(super) async fn restore(
    client: &Client,
    options: &Restore,
    path: &Path,
) -> Result<Restored, Failure> {
    let (operator, uploading) = (client.operator(), Cell::new(None));
    if options.dry_run {
        return Ok(internal::restore(&operator, options, || File::open(path)).await?);
    }
    let restore = internal::restore(&operator, options, || {
        let file = File::open(path)?;
        uploading.set(Some(file.try_clone()?));
        Ok(file)
    });
    let interrupted = async {
        ctrl_c().await?;
        if uploading.take().is_none_or(|file| has_unread_bytes(file).unwrap_or(false)) {
            return Ok("interrupted before the end of the upload; nothing was restored");
        }
        eprintln!("{TOO_LATE}");
        ctrl_c().await.map(|()| "stopped waiting; the restore may still take effect")
    };
    let result = tokio::select! {
        result = restore => result,
        Ok(message) = interrupted => return Err(Failure::local(message.into())),
    };
    result.map_err(|error| match error.code() {
        Some(ErrorCode::OutcomeUnknown) => Failure::Server(UNKNOWN.into()),
        _ => error.into(),
    })
}

/// A cloned handle shares its position with the upload's.
fn has_unread_bytes(mut file: File) -> io::Result<bool> {
    Ok(file.stream_position()? < file.metadata()?.len())
}

const TOO_LATE: &str = "The snapshot is sent, so the restore cannot be cancelled. Waiting for its \
                        report; press Ctrl-C again to lose it.";
const UNKNOWN: &str = "the leader did not confirm the restore, which has either taken effect in full \
    or not at all; it has if `conclave operator members` shows a higher epoch";
