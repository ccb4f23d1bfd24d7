//! Merges a key from a lost history into the key of the same name.
//!
//! A lost version becomes an ordinary one if it descends from the same key and its number is unused.
//! Any other becomes a [twin](TwinPageRecord). Merging is idempotent.

use std::collections::BTreeMap;

use conclave_mount::{Context, EngineError, Storage};
use prost::Message;

use super::record::{Epoch, Gap, TwinPageRecord};
use super::{KeyRecord, PageRecord, Settings, VersionRecord, store};

/// A key with all of its versions and twins, by number.
pub(super) struct WholeKey {
    pub(super) key: KeyRecord,
    versions: BTreeMap<u64, VersionRecord>,
    twins: BTreeMap<u64, Vec<KeyRecord>>,
}

/// What one merge did.
#[derive(Default)]
pub(super) struct Merged {
    /// The lowest number that was added.
    pub(super) first_added: Option<u64>,
    /// Whether versions remain for another log entry.
    pub(super) has_more: bool,
}

impl WholeKey {
    pub(super) fn load(
        rows: &mut dyn Storage,
        name: &str,
        key: KeyRecord,
    ) -> Result<Self, EngineError> {
        let archive = key.settings.archive_of(name);
        let (mut versions, mut twins) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
        for page in store::pages_from(&key, 1) {
            let page: PageRecord = rows.load(&store::page_row(archive, page))?.unwrap_or_default();
            versions.extend(page.versions.into_iter().map(|version| (version.number, version)));
        }
        // A page that the lost history did not change has this cluster's later versions too.
        versions.retain(|number, _| key.has_used(*number));
        versions.insert(key.latest.number, key.latest.clone());
        for page in store::twin_pages(&key) {
            let page: Option<TwinPageRecord> = rows.load(&store::twin_row(archive, page))?;
            for twin in page.unwrap_or_default().twins {
                twins.entry(twin.latest.number).or_default().push(twin);
            }
        }
        Ok(Self { key, versions, twins })
    }

    /// A new key with only the settings and the latest version of this one.
    pub(super) fn first_part(
        &self,
        cx: &mut Context<'_>,
        name: &str,
    ) -> Result<KeyRecord, EngineError> {
        let mut key = self.key.clone();
        let gaps = Vec::from_iter(Gap::between(key.settings.oldest() - 1, key.latest.number));
        key.settings = Settings { gaps, twins: Vec::new(), archive: String::new(), ..key.settings };
        store::prepare(cx, name, &mut key)?;
        key.settings.epoch = Some(Epoch::default());
        Ok(key)
    }

    /// Stores the versions and twins of `lost` that this key lacks. The caller saves the key.
    pub(super) fn merge(
        &mut self,
        cx: &mut Context<'_>,
        name: &str,
        lost: &Self,
        is_related: bool,
    ) -> Result<Merged, EngineError> {
        // A lost rotation takes effect, unless this cluster has rotated the key itself.
        let may_lead = lost.has_had(&self.key.latest);
        let own = lost.versions.values().map(|version| (&lost.key.settings, version, is_related));
        let twins = lost.twins.values().flatten().map(|twin| (&twin.settings, &twin.latest, false));
        let (mut merged, mut written) = (Merged::default(), 0);
        for (settings, version, is_related) in own.chain(twins) {
            let (number, known) = (version.number, self.twin(version));
            let is_retired = |settings: &Settings| number < settings.min_decryption_version;
            if number < self.key.settings.oldest()
                || self.has_version(version)
                || known.is_some_and(|twin| is_retired(&twin.settings) || !is_retired(settings))
            {
                continue;
            }
            if written > STEP_BYTES {
                return Ok(Merged { has_more: true, ..merged });
            }
            written += version.encoded_len() + TWIN_BYTES;
            let (is_new, is_highest) = (known.is_none(), number > self.key.latest.number);
            if is_highest {
                self.key.settings.epoch = Some(Epoch::default());
            }
            if is_new && is_related && !self.key.has_used(number) && (may_lead || !is_highest) {
                self.key.settings.imported &= settings.imported || !is_highest;
                store::insert_version(cx, name, &mut self.key, version.clone())?;
                self.versions.insert(number, version.clone());
            } else {
                self.store_twin(cx, name, settings, version)?;
            }
            merged.first_added = Some(merged.first_added.unwrap_or(number).min(number));
        }
        Ok(merged)
    }

    /// The highest `min_decryption_version` that retires only versions that `lost` has retired.
    pub(super) fn minimum_after(&self, lost: &Self) -> u64 {
        let mut usable = self.versions.range(self.key.settings.min_decryption_version..);
        let own = usable.find(|(_, version)| !lost.has_had(version));
        let limit = own.map_or(self.key.latest.number, |(number, _)| *number);
        limit.min(lost.key.settings.min_decryption_version)
    }

    /// Whether a version that `lost` has retired still decrypts.
    pub(super) fn allows_retired(&self, lost: &Self) -> bool {
        self.versions.range(self.key.settings.min_decryption_version..).any(|(number, version)| {
            *number < lost.key.settings.min_decryption_version && lost.has_had(version)
        })
    }

    pub(super) fn shares_version(&self, other: &Self) -> bool {
        other.versions().any(|version| self.has_version(version))
    }

    /// Whether a number of `other` is in use here.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        let is_taken =
            |number| self.versions.contains_key(number) || self.twins.contains_key(number);
        other.versions.keys().any(is_taken)
    }

    pub(super) fn has_type_of(&self, other: &Self) -> bool {
        twin_settings(&self.key.settings, 0) == twin_settings(&other.key.settings, 0)
    }

    pub(super) fn versions(&self) -> impl Iterator<Item = &VersionRecord> {
        self.versions.values()
    }

    pub(super) fn twin_versions(&self) -> impl Iterator<Item = &VersionRecord> {
        self.twins.values().flatten().map(|twin| &twin.latest)
    }

    /// Whether this key stores the version in either form.
    pub(super) fn holds(&self, version: &VersionRecord) -> bool {
        self.has_version(version) || self.twin(version).is_some()
    }

    /// Whether this key has the version, or has trimmed its number.
    fn has_had(&self, version: &VersionRecord) -> bool {
        let own = self.versions.get(&version.number);
        own.map_or(self.key.has_used(version.number), |own| own.has_key_of(version))
    }

    fn has_version(&self, version: &VersionRecord) -> bool {
        self.versions.get(&version.number).is_some_and(|own| is_same(own, version))
    }

    fn twin(&self, version: &VersionRecord) -> Option<&KeyRecord> {
        self.twins.get(&version.number)?.iter().find(|twin| is_same(&twin.latest, version))
    }

    pub(super) fn store_twin(
        &mut self,
        cx: &mut Context<'_>,
        name: &str,
        settings: &Settings,
        version: &VersionRecord,
    ) -> Result<(), EngineError> {
        let settings = twin_settings(settings, settings.min_decryption_version);
        let mut twin = KeyRecord { settings, latest: version.clone() };
        twin.latest.certificates.clear();
        let (number, own) = (version.number, &mut self.key.settings);
        own.has_managed_twins |= version.managed.is_some();
        if let Err(index) = own.twins.binary_search(&number) {
            own.twins.insert(index, number);
        }
        self.twins.entry(number).or_default().insert(0, twin.clone());
        store::edit_twins(cx, own.archive_of(name), store::page_of(number), |twins| {
            twins.retain(|other| !is_same(&other.latest, version));
            twins.push(twin);
        })
    }
}

/// Two imports of one key differ in their HMAC keys.
fn is_same(one: &VersionRecord, other: &VersionRecord) -> bool {
    one.number == other.number
        && one.has_key_of(other)
        && subtle::ConstantTimeEq::ct_eq(&one.hmac_key[..], &other.hmac_key[..]).into()
}

/// The settings that decryption and verification depend on.
pub(super) fn twin_settings(key: &Settings, min_decryption_version: u64) -> Settings {
    Settings {
        kind: key.kind.clone(),
        derived: key.derived,
        convergent: key.convergent,
        counter_derivation: key.counter_derivation,
        first_scheme: key.first_scheme,
        min_decryption_version,
        ..Settings::default()
    }
}

/// Roughly the most that one merge adds to a log entry.
pub(super) const STEP_BYTES: usize = 128 << 10;
/// A twin's overhead.
pub(super) const TWIN_BYTES: usize = 64;
