//! A key as requests use it: cached, and limited to the versions that its settings allow.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use conclave_mount::{Context, EngineError};

use super::record::PageRecord;
use super::version::Version;
use super::{KeyRecord, Kind, Settings, store};

/// A key and those of its older versions that one request names.
#[derive(Clone)]
pub(crate) struct Keyring {
    key: Arc<Key>,
    pages: BTreeMap<u64, Arc<Page>>,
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
        let mut pages = BTreeMap::new();
        for number in versions.filter(|number| older.contains(number)).map(store::page_of) {
            let Entry::Vacant(entry) = pages.entry(number) else { continue };
            // A page may depend on the settings: only a restore changes the type or derivation,
            // and it rewrites every page.
            let row = store::page_row(key.settings.archive_of(name), number);
            let page = cx.cached(&row, |page: PageRecord| {
                let versions = page.versions.into_iter();
                let parsed = versions.map(|version| Version::new(&key.settings, version));
                parsed.collect::<Result<_, _>>().map(Page)
            })?;
            entry.insert(page.ok_or_else(|| EngineError::internal("transit: a page is missing"))?);
        }
        Ok(Some(Self { key, pages }))
    }

    pub(crate) fn kind(&self) -> Kind {
        self.key.latest.kind()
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

    /// The version to decrypt or verify with.
    pub(crate) fn to_consume(&self, number: u64, what: &str) -> Result<&Version, EngineError> {
        if number > self.key.latest.number() {
            return Err(EngineError::invalid(format!("invalid {what}: version is too new")));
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
        let page = self.pages.get(&store::page_of(number));
        page.and_then(|page| page.0.iter().find(|version| version.number() == number))
            .ok_or_else(|| EngineError::internal("transit: a key version is missing"))
    }
}
