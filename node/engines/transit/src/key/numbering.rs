//! Version numbers, which stay unique when the cluster's history forks.
//!
//! A restore, quorum recovery or forced promotion starts an epoch, and may leave versions behind in
//! a *lost history*. So a key's first version in each later epoch follows a *gap* of numbers. Its
//! length is random, because two successors of one state can share their epoch and their time.
//!
//! A restore in place adopts the versions of the state that it replaces, and so needs no gap.

use conclave_mount::{Context, EngineError};

use super::record::{Epoch, Gap, KeyRecord, Settings};
use super::store;

/// The level that introduced epochs, gaps and twins.
pub(crate) const FEATURE_LEVEL: u32 = 6;

/// Why a number in a gap has no version.
pub(super) const LOST: &str =
    "made in a lost history, which a restore, quorum recovery or forced promotion discarded";

/// The current epoch; `None` if no history was lost, or while a member cannot read gaps.
pub(crate) fn epoch(cx: &mut Context<'_>) -> Result<Option<Epoch>, EngineError> {
    let number = cx.storage().epoch();
    if !cx.has_lost_history()?
        || cx.require_feature_level(FEATURE_LEVEL, "a gap in key versions").is_err()
    {
        return Ok(None);
    }
    Ok(Some(Epoch { number, began_ms: cx.epoch_began_ms()? }))
}

/// Chooses the number of the key's next version, and records its epoch.
pub(super) fn next(cx: &mut Context<'_>, key: &mut KeyRecord) -> Result<u64, EngineError> {
    let next = key.latest.number.max(key.settings.twins.last().copied().unwrap_or(0)) + 1;
    match epoch(cx)? {
        Some(epoch) if key.settings.epoch != Some(epoch) => {
            key.settings.epoch = Some(epoch);
            Ok(skip(next, u64::from_be_bytes(cx.random())))
        }
        _ => Ok(next),
    }
}

/// Numbers a generated key's only version. A lost history may have had a key of its name.
pub(crate) fn first(cx: &mut Context<'_>, key: &mut KeyRecord) -> Result<(), EngineError> {
    let skips = key.settings.epoch.is_some() && !store::config(cx)?.count_from_one;
    let number = if skips { skip(1, u64::from_be_bytes(cx.random())) } else { 1 };
    key.use_number(number);
    key.latest.number = number;
    Ok(())
}

/// The warning for a new key that does not start at version 1.
pub(crate) fn new_key_warning(number: u64) -> Option<String> {
    (number > 1).then(|| {
        format!(
            "the new key starts at version {number}, because a key of this name may have been \
             {LOST}; for clients that need version 1, set count_from_one in config/keys"
        )
    })
}

/// Skips a fraction of the unused numbers, so they never run out: at first, 1 to 18 million.
fn skip(next: u64, random: u64) -> u64 {
    let unused = NUMBER_MAX.saturating_sub(next);
    next + unused / 2048 + random % (unused / 128).max(1)
}

/// The error for a number in a gap.
pub(super) fn lost_version(key: &Settings, number: u64) -> EngineError {
    EngineError::invalid(if key.twins.contains(&number) {
        "this version belongs to an old cluster's key: it only decrypts and verifies, and only if \
         that cluster's min_decryption_version allowed it"
            .into()
    } else {
        format!("this cluster lacks the key version: it was {LOST}")
    })
}

/// A warning that something concerns those of the key's twins that `select` accepts, if any.
pub(crate) fn twins_warning(
    key: &Settings,
    effect: &str,
    select: impl Fn(u64) -> bool,
) -> Option<String> {
    let twins = Vec::from_iter(key.twins.iter().copied().filter(|number| select(*number)));
    (!twins.is_empty()).then(|| {
        format!("{effect} the decrypt_only_versions {twins:?}; rewrap or sign their data with another version")
    })
}

impl KeyRecord {
    /// The numbers of the stored versions from `first` on, in ascending order.
    pub(crate) fn numbers(&self, first: u64) -> impl Iterator<Item = u64> {
        let (first, gaps) = (first.max(self.settings.oldest()), &self.settings.gaps);
        let latest = self.latest.number;
        let starts = std::iter::once(first).chain(gaps.iter().map(|gap| gap.last + 1));
        let ends = gaps.iter().map(|gap| gap.first - 1).chain([latest]);
        starts.zip(ends).flat_map(move |(start, end)| start.max(first)..=end.min(latest))
    }

    /// Whether the key has a version with this number, or has trimmed one.
    pub(super) fn has_used(&self, number: u64) -> bool {
        number <= self.latest.number && !self.settings.skips(number)
    }

    /// Updates the gaps for a new version. Call it before that version becomes the latest.
    pub(super) fn use_number(&mut self, number: u64) {
        let gaps = &mut self.settings.gaps;
        gaps.extend(Gap::between(self.latest.number, number));
        if let Some(index) = gaps.iter().position(|gap| gap.contains(number)) {
            let Gap { first, last } = gaps[index];
            let parts = [Gap::between(first - 1, number), Gap::between(number, last + 1)];
            gaps.splice(index..=index, parts.into_iter().flatten());
        }
    }
}

/// Leaves room for further rotations within a client's signed 32-bit integer.
const NUMBER_MAX: u64 = 2_140_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_rise_and_fit_32_bits_after_any_number_of_epochs() {
        let last = (0..100_000_u64).fold(1, |latest, round| {
            let next = skip(latest + 1, round.wrapping_mul(0x9e37_79b9_7f4a_7c15));
            assert!(next > latest + if round < 500 { 20_000 } else { 0 });
            next
        });
        assert!(i32::try_from(last).is_ok());
    }
}
