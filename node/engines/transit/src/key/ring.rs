//! A key as requests use it: cached, and limited to the versions that its settings allow.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use conclave_mount::{Context, EngineError};
use subtle::ConstantTimeEq;

use super::numbering::{LOST, lost_version};
use super::record::{PageRecord, TwinPageRecord};
use super::version::Version;
use super::{KeyRecord, Kind, Settings, store};
use crate::crypto::{AEAD_FAILURE, RSA_FAILURE, Secret};

/// A key and those of its older versions that one request names.
#[derive(Clone)]
pub(crate) struct Keyring {
    key: Arc<Key>,
    pages: BTreeMap<u64, Arc<Page>>,
    twins: BTreeMap<u64, Arc<Page>>,
    /// Whether the cluster is past its first epoch.
    has_lost_history: bool,
}

struct Key {
    settings: Settings,
    latest: Version,
}

struct Page(Vec<Version>);

impl Keyring {
    /// Loads the key in the path, with `versions`. Numbers that are not usable are skipped.
    pub(crate) fn load(
        cx: &mut Context<'_>,
        versions: impl Iterator<Item = u64>,
    ) -> Result<Option<Self>, EngineError> {
        let name = cx.param("name");
        let key = cx.cached(&store::key_row(name), |KeyRecord { settings, latest }| {
            Ok(Key { latest: Version::new(&settings, latest)?, settings })
        })?;
        let Some(key) = key else { return Ok(None) };
        let older = key.settings.min_decryption_version..key.latest.number();
        let (mut pages, mut twins) = (BTreeMap::new(), BTreeMap::new());
        for version in versions {
            let number = store::page_of(version);
            if key.settings.twins.binary_search(&version).is_ok()
                && let Entry::Vacant(entry) = twins.entry(number)
            {
                let row = store::twin_row(key.settings.archive_of(name), number);
                entry.insert(cx.cached(&row, Page::of_twins)?.ok_or_else(missing_page)?);
            }
            if !older.contains(&version) || key.settings.skips(version) {
                continue;
            }
            let Entry::Vacant(entry) = pages.entry(number) else { continue };
            // A page may depend on the settings: only a restore changes the type or derivation,
            // and it rewrites every page.
            let row = store::page_row(key.settings.archive_of(name), number);
            let page = cx.cached(&row, |page: PageRecord| {
                let versions = page.versions.into_iter();
                let parsed = versions.map(|version| Version::new(&key.settings, version));
                parsed.collect::<Result<_, _>>().map(Page)
            })?;
            entry.insert(page.ok_or_else(missing_page)?);
        }
        Ok(Some(Self { key, pages, twins, has_lost_history: cx.has_lost_history()? }))
    }

    pub(crate) fn kind(&self) -> Kind {
        self.key.latest.kind()
    }

    /// The key's type, or that of a loaded twin if only the twin's is `wanted`.
    pub(crate) fn kind_that(&self, wanted: impl Fn(Kind) -> bool) -> Kind {
        let twins = self.twins.values().flat_map(|page| &page.0).map(Version::kind);
        std::iter::once(self.kind()).chain(twins).find(|kind| wanted(*kind)).unwrap_or(self.kind())
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.key.settings
    }

    /// The version to encrypt, sign or compute an HMAC with. 0 is the latest.
    pub(crate) fn to_produce(&self, number: u64, purpose: &str) -> Result<&Version, EngineError> {
        let Key { settings, latest } = &*self.key;
        let problem = match number {
            0 => return Ok(latest),
            _ if number > latest.number() => "higher than the latest",
            _ if number < settings.min_encryption_version => "less than the minimum encryption",
            _ if number < settings.min_decryption_version => "less than the minimum decryption",
            _ => return self.find(number),
        };
        Err(EngineError::invalid(format!(
            "requested version for {purpose} is {problem} key version"
        )))
    }

    /// Decrypts with the version of this number or with one of its twins.
    pub(crate) fn decrypt(
        &self,
        number: u64,
        decrypt: impl Fn(&Version) -> Result<Secret, EngineError>,
    ) -> Result<Secret, EngineError> {
        let mut result = self.to_consume(number, "ciphertext").and_then(&decrypt);
        for twin in self.twins_of(number) {
            result = match (result, decrypt(twin)) {
                // PKCS #1 v1.5 padding is sometimes valid under the wrong key.
                (Ok(one), Ok(other)) if !bool::from(one.ct_eq(&other)) => {
                    return Err(EngineError::invalid(
                        "invalid ciphertext: two keys with its version number decrypt it",
                    ));
                }
                (Ok(plaintext), _) => Ok(plaintext),
                (Err(_), outcome) => outcome,
            };
        }
        result.map_err(|error| self.explain(error))
    }

    /// A key without an epoch is older than every lost history, so its name meant no other key.
    fn explain(&self, error: EngineError) -> EngineError {
        let message = error.message.as_str();
        if self.key.settings.epoch.is_none() || ![AEAD_FAILURE, RSA_FAILURE].contains(&message) {
            return error;
        }
        EngineError::invalid(format!(
            "{message}; the ciphertext may belong to another key of this name that was {LOST}"
        ))
    }

    /// Whether the version of this number or one of its twins accepts a signature or HMAC.
    pub(crate) fn verify(
        &self,
        number: u64,
        what: &str,
        verify: impl Fn(&Version) -> Result<bool, EngineError>,
    ) -> Result<bool, EngineError> {
        let mut result = self.to_consume(number, what).and_then(&verify);
        for twin in self.twins_of(number) {
            result = match result {
                Ok(is_valid) => Ok(is_valid || verify(twin).unwrap_or(false)),
                Err(_) => verify(twin),
            };
        }
        result
    }

    /// The loaded versions and twins that [`Self::decrypt`] tries for this number.
    pub(super) fn candidates(&self, number: u64) -> impl Iterator<Item = &Version> {
        self.to_consume(number, "ciphertext").into_iter().chain(self.twins_of(number))
    }

    fn twins_of(&self, number: u64) -> impl Iterator<Item = &Version> {
        let is_allowed = number >= self.key.settings.min_decryption_version;
        let page = self.twins.get(&store::page_of(number)).filter(|_| is_allowed);
        page.into_iter().flat_map(|page| &page.0).filter(move |twin| twin.number() == number)
    }

    fn to_consume(&self, number: u64, what: &str) -> Result<&Version, EngineError> {
        if number > self.key.latest.number() {
            return Err(EngineError::invalid(match self.has_lost_history {
                true => format!("invalid {what}: version is too new; it may have been {LOST}"),
                false => format!("invalid {what}: version is too new"),
            }));
        }
        if number < self.key.settings.min_decryption_version {
            return Err(EngineError::invalid(match what {
                "HMAC" => "cannot verify HMAC: version is too old (disallowed by policy)",
                _ => "ciphertext or signature version is disallowed by policy (too old)",
            }));
        }
        self.find(number)
    }

    fn find(&self, number: u64) -> Result<&Version, EngineError> {
        if number == self.key.latest.number() {
            return Ok(&self.key.latest);
        }
        if self.key.settings.skips(number) {
            return Err(lost_version(&self.key.settings, number));
        }
        let page = self.pages.get(&store::page_of(number));
        page.and_then(|page| page.0.iter().find(|version| version.number() == number))
            .ok_or_else(|| EngineError::internal("transit: a key version is missing"))
    }
}

impl Page {
    /// Omits the twins that their own key had retired.
    fn of_twins(mut page: TwinPageRecord) -> Result<Self, EngineError> {
        page.twins.retain(|twin| twin.latest.number >= twin.settings.min_decryption_version);
        let parsed = page.twins.into_iter().map(|twin| Version::new(&twin.settings, twin.latest));
        parsed.collect::<Result<_, _>>().map(Self)
    }
}

fn missing_page() -> EngineError {
    EngineError::internal("transit: a page is missing")
}
