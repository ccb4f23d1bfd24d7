//! Whether the stored credential of an existing account is known to work.
//!
//! A restore, quorum recovery or forced promotion may discard a rotation that the external system
//! keeps. A credential is therefore *confirmed* only in the epoch in which it was set, or in which a
//! login with it succeeded. The row `confirmed/ROW` holds that epoch. A missing row stands for the
//! first one, so most clusters store nothing. A restore that carries every rotation over ends no
//! confirmation.

use conclave_mount::lost_value::argument;
use conclave_mount::{Context, EngineError};
use prost::Message;

/// The pattern of the rows, which a repair must [ignore](crate::repair::ignore).
pub const ROWS: &str = "confirmed/*row";

/// Records that the external system has just accepted the credential in `row`.
///
/// # Errors
/// As a write.
pub fn confirm(cx: &mut Context<'_>, row: &str) -> Result<(), EngineError> {
    if cx.storage().epoch() <= 1 {
        return forget(cx, row);
    }
    let epoch = Epoch::current(cx)?;
    store(cx, row, &epoch)
}

/// Records that the credential in `row` may have been replaced elsewhere.
///
/// # Errors
/// As a write.
pub fn withdraw(cx: &mut Context<'_>, row: &str) -> Result<(), EngineError> {
    store(cx, row, &Epoch::default())
}

/// Deletes the confirmation together with `row`.
///
/// # Errors
/// As a write.
pub fn forget(cx: &mut Context<'_>, row: &str) -> Result<(), EngineError> {
    let row = row_of(row);
    if cx.storage().contains(&row)? { cx.delete(&row) } else { Ok(()) }
}

/// The warning for a response with the credential in `row`, unless it is confirmed. A POST to the
/// mount's path `remedy` confirms or replaces it. An engine does not know its namespace's name.
///
/// # Errors
/// As a read.
pub fn warning(
    cx: &mut Context<'_>,
    row: &str,
    remedy: &str,
) -> Result<Option<String>, EngineError> {
    let is_confirmed = match cx.load::<Epoch>(&row_of(row))? {
        Some(epoch) if epoch == Epoch::default() => false,
        Some(epoch) => epoch == Epoch::current(cx)? || !cx.has_lost_history()?,
        None => !cx.has_lost_history()? || !is_supported(cx),
    };
    Ok((!is_confirmed).then(|| {
        let path = argument(remedy).replacen("{mount}", &cx.request.mount.path, 1);
        format!(
            "this credential is unconfirmed after a restore, quorum recovery or forced promotion, \
             and may no longer work; run `conclave write -namespace=NAMESPACE -f {path}`, where \
             NAMESPACE is this mount's namespace, or `root`"
        )
    }))
}

/// Its number alone recurs when a backup is restored into a new cluster. The default value equals
/// no cluster's epoch. Tags are never reused.
#[derive(PartialEq, Eq, Message)]
struct Epoch {
    #[prost(uint64, tag = "1")]
    number: u64,
    #[prost(uint64, tag = "2")]
    began_ms: u64,
}

impl Epoch {
    fn current(cx: &mut Context<'_>) -> Result<Self, EngineError> {
        Ok(Self { number: cx.storage().epoch(), began_ms: cx.epoch_began_ms()? })
    }
}

fn store(cx: &mut Context<'_>, row: &str, epoch: &Epoch) -> Result<(), EngineError> {
    if is_supported(cx) { cx.store(&row_of(row), epoch) } else { Ok(()) }
}

/// An older leader would rotate a credential without confirming it.
fn is_supported(cx: &mut Context<'_>) -> bool {
    cx.require_feature_level(FEATURE_LEVEL, "confirming a credential").is_ok()
}

fn row_of(row: &str) -> String {
    format!("confirmed/{row}")
}

const FEATURE_LEVEL: u32 = 6;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        assert_eq!(hex::encode(Epoch { number: 2, began_ms: 3 }.encode_to_vec()), "08021003");
        assert_eq!(row_of("static-roles/a"), "confirmed/static-roles/a");
    }
}
