//! Full and delta CRLs.
//!
//! The content of a CRL is a function of the revocations and of [`State`]. A node signs it when it is
//! first requested, and caches it. Only the CRL of a managed key is also [stored](published).
//!
//! A rotation starts a new *generation*. Within one, revocations are only added, so their count
//! identifies the content, and numbers increase on all nodes alike:
//!
//! ```text
//! number = generation * 10^8 + 2 * (listed revocations of this generation) + (1 for a delta)
//! ```
//!
//! Whatever else changes a CRL, such as tidy or an issuer's settings, must [`rotate`].
//!
//! A restore brings back an old generation. It therefore counts as a rotation, to a generation that
//! is derived from its time and lies above every earlier one. A quorum recovery or forced promotion
//! raises the generation likewise.
//!
//! A rotation that a wrong clock has dated in the future counts as followed by another.

pub(crate) mod published;
mod serving;
mod signing;

use std::collections::BTreeMap;
use std::time::Duration;

use conclave_mount::{Context, Hint};
use conclave_ports::internal::is_future;
use conclave_x509::Serial;
use prost::Message;

pub(crate) use serving::current;
pub(crate) use signing::{Kind, SignedCrl};

use crate::catalog::Authority;
use crate::error::{Result, ensure};
use crate::fields::{now, seconds};
use crate::settings::settings;
use crate::store::revocations;

pub(crate) const JOB: &str = "rotate-crl";
const ROW: &str = "crl";
pub(crate) const NUMBERS_PER_GENERATION: u64 = 100_000_000;
/// Allows ten rotations a second on average between two restores, and keeps numbers below 2^63.
const MS_PER_GENERATION: u64 = 100;
/// The feature level from which every node starts a generation with each epoch.
const EPOCH_FLOOR_LEVEL: u32 = 6;
const ENTRIES_MAX_DEFAULT: i64 = 100_000;

settings! {
    /// CRL and OCSP settings.
    CrlConfig, CrlUpdate {
        Text {
            /// How long a CRL is valid.
            #[schemars(transform = Hint::Essential(1))]
            1 expiry = "72h",
            /// How long an OCSP response is valid; 0 omits its expiry time.
            2 ocsp_expiry = "12h",
            /// How long before its expiry a CRL is rotated.
            3 auto_rebuild_grace_period = "12h",
            /// The longest that a delta CRL may lag. Delta CRLs are always current.
            4 delta_rebuild_interval = "15m",
        }
        Boolean {
            /// Publish empty CRLs.
            5 disable,
            /// Answer OCSP requests with `unauthorized`.
            6 ocsp_disable,
            /// Add revocations to the full CRL at the next rotation, instead of at once.
            #[schemars(transform = Hint::Essential(2))]
            7 auto_rebuild,
            /// Point to the delta CRL from the full CRL. Requires `auto_rebuild`.
            8 enable_delta,
            /// Must be false.
            9 cross_cluster_revocation,
            /// Must be false.
            10 unified_crl,
            /// Must be false.
            11 unified_crl_on_existing_paths,
        }
        Integer {
            /// Warn when a CRL has more entries; -1 never warns. A CRL lists every revocation.
            12 max_crl_entries = ENTRIES_MAX_DEFAULT,
        }
    }
}

impl CrlConfig {
    /// An empty duration means the default, and an unusable limit keeps the previous one.
    pub(crate) fn filled(mut self, previous_entries_max: i64) -> Self {
        let initial = Self::initial();
        for (text, default) in [
            (&mut self.expiry, initial.expiry),
            (&mut self.ocsp_expiry, initial.ocsp_expiry),
            (&mut self.auto_rebuild_grace_period, initial.auto_rebuild_grace_period),
            (&mut self.delta_rebuild_interval, initial.delta_rebuild_interval),
        ] {
            if text.is_empty() {
                *text = default;
            }
        }
        if !matches!(self.max_crl_entries, -1 | 1..) {
            self.max_crl_entries = previous_entries_max;
        }
        self
    }

    pub(crate) fn check(&self) -> Result<()> {
        let expiry = seconds(&self.expiry, "expiry")?;
        ensure!(expiry > 0, "expiry must be greater than zero");
        seconds(&self.ocsp_expiry, "ocsp_expiry")?;
        for (text, field, is_used) in [
            (&self.auto_rebuild_grace_period, "auto_rebuild_grace_period", self.auto_rebuild),
            (&self.delta_rebuild_interval, "delta_rebuild_interval", self.enable_delta),
        ] {
            ensure!(seconds(text, field)? < expiry || !is_used, "{field} must be less than expiry");
        }
        ensure!(self.auto_rebuild || !self.enable_delta, "enable_delta requires auto_rebuild");
        let spans_clusters =
            self.cross_cluster_revocation || self.unified_crl || self.unified_crl_on_existing_paths;
        ensure!(!spans_clusters, "cross_cluster_revocation and unified CRLs are not supported");
        Ok(())
    }
}

#[derive(Message)]
pub(crate) struct State {
    #[prost(message, required, tag = "1")]
    pub(crate) config: CrlConfig,
    #[prost(uint64, tag = "2")]
    pub(crate) generation: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) rotated_at: u64,
}

impl State {
    pub(crate) fn load(cx: &mut Context<'_>) -> Result<Self> {
        let initial = || Self { config: CrlConfig::initial(), ..Self::default() };
        let mut state = cx.load(ROW)?.unwrap_or_else(initial);
        let restored_ms = cx.restored_ms()?;
        let floor = restored_ms / MS_PER_GENERATION;
        if state.generation < floor {
            (state.generation, state.rotated_at) = (floor, restored_ms / 1000);
        }
        if cx.storage().epoch() > 1 && cx.storage().has_feature_level(EPOCH_FLOOR_LEVEL) {
            state.generation = state.generation.max(cx.epoch_began_ms()? / MS_PER_GENERATION);
        }
        if is_future(state.rotated_at * 1000, cx.wall_time_ms()) {
            // Whole minutes, so that nodes sign the same CRL and can cache it.
            (state.generation, state.rotated_at) = (state.generation + 1, now(cx) / 60 * 60);
        }
        Ok(state)
    }

    /// Stores the state as a new generation, and schedules the one after it.
    pub(crate) fn save(mut self, cx: &mut Context<'_>) -> Result<()> {
        (self.generation, self.rotated_at) = (self.generation + 1, now(cx));
        cx.store(ROW, &self)?;
        published::after_rotation(cx)?;
        let expiry = seconds(&self.config.expiry, "expiry")?;
        let grace = seconds(&self.config.auto_rebuild_grace_period, "auto_rebuild_grace_period")?;
        let delay = if grace < expiry { expiry - grace } else { expiry.div_ceil(2) };
        cx.schedule(JOB, Duration::from_secs(delay))
    }
}

pub(crate) fn rotate(cx: &mut Context<'_>) -> Result<()> {
    State::load(cx)?.save(cx)
}

pub(crate) async fn job(mut cx: Context<'_>) -> Result<()> {
    rotate(&mut cx)
}

/// Warns if a CRL exceeds `max_crl_entries`. Withholding it would keep revoked certificates valid.
pub(crate) fn excess(cx: &mut Context<'_>, config: &CrlConfig) -> Result<Option<String>> {
    let limit @ 1.. = config.max_crl_entries else { return Ok(None) };
    let mut counts = BTreeMap::<Authority, i64>::new();
    for entry in revocations::all(cx)?.iter().flat_map(|shard| &shard.entries) {
        *counts.entry(entry.authority).or_default() += 1;
    }
    let largest = counts.into_values().max().filter(|count| *count > limit);
    Ok(largest.map(|count| format!("a CRL has {count} entries, but max_crl_entries is {limit}")))
}

/// [`excess`] after revoking `serial`. Counting conflicts with every concurrent revocation, so it
/// happens only if an operator has chosen a limit and the serial number's row suggests that it is near.
pub(crate) fn excess_after(cx: &mut Context<'_>, serial: &Serial) -> Result<Option<String>> {
    let config = State::load(cx)?.config;
    let is_near = 2 * revocations::estimate(cx, serial)? as i64 >= config.max_crl_entries;
    if is_near && config.max_crl_entries != ENTRIES_MAX_DEFAULT {
        excess(cx, &config)
    } else {
        Ok(None)
    }
}
