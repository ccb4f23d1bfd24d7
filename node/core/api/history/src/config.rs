//! `sys/config/access-history`: the cluster's settings.

use conclave_barrier::{MountId, Owner, Path, Transaction};
use conclave_kernel::endpoint::Context;
use conclave_kernel::internal::Data;
use conclave_kernel::{Error, rows};
use conclave_mount::fields::{Boolean, DurationMs, Integer};
use conclave_routes::history::{self, ConfigChange};
use prost::Message;

/// The feature level that introduced the history.
pub(crate) const FEATURE_LEVEL: u32 = 4;
pub(crate) const FEATURE: &str = "the access history";

pub(crate) const HOUR_MS: u64 = 3_600_000;
pub(crate) const DAY_MS: u64 = 24 * HOUR_MS;

/// The stored settings of the access history. Tags are never reused.
#[derive(Clone, Copy, PartialEq, Message)]
#[doc(hidden)]
pub struct Config {
    #[prost(bool, tag = "1")]
    pub enabled: bool,
    #[prost(uint64, tag = "2")]
    pub retention_ms: u64,
    /// The size limit of each namespace's compacted history.
    #[prost(uint64, tag = "3")]
    pub bytes_max: u64,
    /// When recording was last turned on again, or 0.
    #[prost(uint64, tag = "4")]
    pub resumed_ms: u64,
    /// When recording was first turned off within the retention, or 0 if that is not known.
    #[prost(uint64, tag = "5")]
    pub stopped_ms: u64,
}

impl Config {
    const INITIAL: Self = Self {
        enabled: true,
        retention_ms: 90 * DAY_MS,
        bytes_max: 16 << 20,
        resumed_ms: 0,
        stopped_ms: 0,
    };

    pub(crate) fn load(tx: &mut Transaction) -> Result<Self, Error> {
        Ok(rows::read(tx, &row())?.unwrap_or(Self::INITIAL))
    }
}

/// Returns the path of the settings. It is a core row, so that a cached copy is valid while the
/// core revision is unchanged.
fn row() -> Path {
    let segments = vec!["access-history".to_owned()];
    Path { owner: Owner::Cluster, mount: MountId::CORE, segments, flat: false }
}

pub(crate) fn read(cx: &mut Context<'_>) -> Result<Data<history::Config>, Error> {
    let Config { enabled, retention_ms, bytes_max, .. } = Config::load(cx.tx)?;
    Data::new(&history::Config { enabled, max_bytes: bytes_max, retention: retention_ms / 1000 })
}

pub(crate) fn write(cx: &mut Context<'_>, body: ConfigChange) -> Result<Data<()>, Error> {
    cx.kernel.require_feature_level(FEATURE_LEVEL, FEATURE)?;
    let old = Config::load(cx.tx)?;
    let enabled = body.enabled.map_or(old.enabled, |Boolean(enabled)| enabled);
    let has_gap = old.resumed_ms > cx.call.now_ms.saturating_sub(old.retention_ms);
    let stops = old.enabled && !enabled && !has_gap;
    let new = Config {
        stopped_ms: if stops { cx.call.now_ms } else { old.stopped_ms },
        enabled,
        retention_ms: body.retention.map_or(old.retention_ms, |DurationMs(ms)| ms),
        bytes_max: body.max_bytes.map_or(old.bytes_max, |Integer(bytes)| bytes),
        resumed_ms: if enabled && !old.enabled { cx.call.now_ms } else { old.resumed_ms },
    };
    if !(HOUR_MS..=3653 * DAY_MS).contains(&new.retention_ms) {
        return Err(Error::invalid("'retention' must be between 1 hour and 10 years"));
    }
    if !((64 << 10)..=(256 << 20)).contains(&new.bytes_max) {
        return Err(Error::invalid("'max_bytes' must be between 65536 and 268435456"));
    }
    rows::write(cx.tx, &row(), &new)?;
    Ok(Data::empty())
}
