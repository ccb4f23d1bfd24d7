//! `sys/rotate`, `sys/rotate/config` and `sys/key-status`: rotation of the encryption key.

use conclave_barrier::{KeyStatus, Transaction};
use conclave_kernel::endpoint::Context;
use conclave_kernel::request_audit::log_rotation;
use conclave_kernel::{Error, Kernel, Response, errors, rows};
use conclave_mount::fields::{Boolean, DurationMs, Integer};
use conclave_mount::{format_duration, format_time};
use prost::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Encryptions are reserved in blocks of about a million, so a lower limit would rotate constantly.
const OPERATIONS_MIN: u64 = 1_000_000;
/// The highest accepted setting. The barrier's own lower limit always applies.
const OPERATIONS_MAX: u64 = 3_865_470_566;
const INTERVAL_MS_MIN: u64 = 24 * 3_600_000;

/// Automatic rotation settings. Without them only the barrier's limit applies. Tags are never
/// reused.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct RotationRecord {
    /// The other fields are kept but ignored.
    #[prost(bool, tag = "1")]
    pub(crate) disabled: bool,
    /// 0 means the maximum.
    #[prost(uint64, tag = "2")]
    pub(crate) operations_max: u64,
    /// 0 disables rotation by age.
    #[prost(uint64, tag = "3")]
    pub(crate) interval_ms: u64,
}

impl RotationRecord {
    fn is_due(&self, key: &KeyStatus, now_ms: u64) -> bool {
        let old =
            self.interval_ms > 0 && now_ms.saturating_sub(key.installed_ms) >= self.interval_ms;
        let used = self.operations_max > 0 && key.messages >= self.operations_max;
        !self.disabled && (old || used)
    }
}

pub(crate) async fn rotate(cx: &mut Context<'_>) -> Result<Response, Error> {
    cx.kernel.barrier.rotate().await.map_err(errors::from_barrier)?;
    Ok(Response::empty())
}

pub(crate) fn status(cx: &mut Context<'_>) -> Result<Response, Error> {
    let view = cx.tx.view();
    let key = cx.kernel.barrier.key_status(view.as_ref()).map_err(errors::from_barrier)?;
    Response::json(&StatusView {
        term: key.term,
        // Clients require a timestamp, which the first keys of older clusters lack.
        install_time: format_time(key.installed_ms.max(1)),
        encryptions: key.messages,
    })
}

pub(crate) fn read_config(cx: &mut Context<'_>) -> Result<Response, Error> {
    let record = load(cx.tx)?.unwrap_or_default();
    Response::json(&ConfigView {
        enabled: !record.disabled,
        max_operations: Some(record.operations_max)
            .filter(|max| *max > 0)
            .unwrap_or(OPERATIONS_MAX),
        interval: match record.interval_ms {
            0 => 0.into(),
            ms => format_duration(ms).into(),
        },
    })
}

pub(crate) fn write_config(cx: &mut Context<'_>, body: ConfigBody) -> Result<Response, Error> {
    let mut record = load(cx.tx)?.unwrap_or_default();
    if let Some(Boolean(enabled)) = body.enabled {
        record.disabled = !enabled;
    }
    if let Some(Integer(operations)) = body.max_operations {
        if !(OPERATIONS_MIN..=OPERATIONS_MAX).contains(&operations) {
            return Err(Error::invalid(format!(
                "'max_operations' must be from {OPERATIONS_MIN} to {OPERATIONS_MAX}"
            )));
        }
        record.operations_max = operations;
    }
    if let Some(DurationMs(interval_ms)) = body.interval {
        if interval_ms != 0 && interval_ms < INTERVAL_MS_MIN {
            return Err(Error::invalid("'interval' must be 0 (disabled) or at least 24h"));
        }
        record.interval_ms = interval_ms;
    }
    rows::write(cx.tx, &rows::rotation(), &record)?;
    Ok(Response::empty())
}

/// Rotates the encryption key if its configured limit is reached.
pub async fn rotate_if_due(kernel: &Kernel) -> Result<(), Error> {
    let ledger = kernel.barrier.ledger();
    let mut tx = kernel.barrier.transaction(ledger.view());
    let Some(record) = load(&mut tx)? else { return Ok(()) };
    let view = tx.view().clone();
    drop(tx);
    let key = kernel.barrier.key_status(view.as_ref()).map_err(errors::from_barrier)?;
    // Cluster time advances only with writes, but an idle cluster also encrypts nothing.
    if !record.is_due(&key, view.stamped_ms()) {
        return Ok(());
    }
    drop(view);
    kernel.barrier.rotate().await.map_err(errors::from_barrier)?;
    log_rotation(kernel, conclave_barrier::NamespaceId::ROOT, None, "sys/rotate").await;
    Ok(())
}

fn load(tx: &mut Transaction) -> Result<Option<RotationRecord>, Error> {
    rows::read(tx, &rows::rotation())
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct ConfigBody {
    /// Whether the encryption key is rotated automatically.
    enabled: Option<Boolean>,
    /// Rotate after this many encryptions.
    max_operations: Option<Integer>,
    /// Rotate after this time.
    interval: Option<DurationMs>,
}

#[derive(Serialize)]
struct ConfigView {
    enabled: bool,
    max_operations: u64,
    /// A duration string, or the number 0 for never, as clients expect.
    interval: Value,
}

#[derive(Serialize)]
struct StatusView {
    term: u32,
    install_time: String,
    encryptions: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let record = RotationRecord { disabled: true, operations_max: 2, interval_ms: 3 };
        assert_eq!(hex::encode(record.encode_to_vec()), "080110021803");
    }

    #[test]
    fn rotation_is_due_by_use_or_by_age() {
        let key = KeyStatus { term: 3, installed_ms: 1000, messages: 50 };
        let due = |operations_max, interval_ms, now_ms| {
            RotationRecord { operations_max, interval_ms, disabled: false }.is_due(&key, now_ms)
        };
        assert!(!due(0, 0, u64::MAX), "nothing is configured");
        assert!(due(50, 0, 1000) && !due(51, 0, 1000));
        assert!(due(0, 500, 1500) && !due(0, 500, 1499));
        assert!(!due(0, 500, 0), "a clock behind the key's");
        let off = RotationRecord { operations_max: 1, interval_ms: 1, disabled: true };
        assert!(!off.is_due(&key, u64::MAX));
    }
}
