//! The `kv` engine, which selects a route table by the mount's version.

use std::sync::LazyLock;

use conclave_mount::internal::{Claim, Coverage, Facts, NO_MANAGED_KEYS, SetBack, SyncSource};
use conclave_mount::repair::LostRow;
use conclave_mount::stored_secrets::StoredSecrets;
use conclave_mount::trash::Trash;
use conclave_mount::{Context, Engine, EngineError, MountOptions, Router, Storage, Transactional};

use crate::unversioned::UnversionedRecord;
use crate::{v1, v2};

/// The `kv` engine. One value serves all mounts of both versions.
#[derive(Debug, Default)]
pub struct Kv {
    _private: (),
}

impl Kv {
    /// Creates the engine, which has no state of its own.
    pub const fn new() -> Self {
        Self { _private: () }
    }
}

impl Engine for Kv {
    fn kind(&self) -> &'static str {
        "kv"
    }

    fn coverage(&self) -> Option<Coverage> {
        Some(COVERAGE)
    }

    fn facts(&self) -> Facts {
        Facts { stores_secrets: true, settings_rows: v2::lost::SETTINGS_ROWS, ..Facts::default() }
    }

    fn former_kind(&self) -> Option<&'static str> {
        Some("generic")
    }

    fn versions(&self) -> &'static [&'static str] {
        &["1", "2"]
    }

    fn serves_versioned_secrets(&self, options: &MountOptions) -> bool {
        options.get("version").is_some_and(|version| version == "2")
    }

    fn stored_secrets(&self, now_ms: u64) -> Option<Box<dyn StoredSecrets>> {
        Some(Box::new(v2::stored::Versions::at(now_ms)))
    }

    fn oldest_value_ms(
        &self,
        options: &MountOptions,
        name: &str,
        storage: &mut dyn Storage,
    ) -> Result<Option<u64>, EngineError> {
        if self.serves_versioned_secrets(options) {
            return v2::ages::oldest_ms(options, name, storage);
        }
        let record = storage.load::<UnversionedRecord>(&format!("{}/{name}", v1::SECRETS))?;
        Ok(record
            .filter(|it| !it.value_ms.is_empty())
            .and_then(|it| it.ages().oldest_ms(&[options])))
    }

    fn router(&self, options: &MountOptions) -> Option<&Router> {
        Some(match Version::of(options) {
            Some(Version::One) => &v1::ROUTER,
            Some(Version::Two) => &v2::ROUTER,
            None => &UNKNOWN_VERSION,
        })
    }

    fn transactional(&self, options: &MountOptions) -> Option<&'static dyn Transactional> {
        match Version::of(options)? {
            Version::One => Some(&v1::Kv1),
            Version::Two => Some(&v2::Kv2),
        }
    }

    fn trash(&self) -> Option<&'static dyn Trash> {
        Some(&Self { _private: () })
    }

    fn repair(&self, cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<(), EngineError> {
        crate::repair::repair(cx, lost)
    }

    fn dated_rows(&self) -> Option<&'static str> {
        Some(v2::set_back::ROWS)
    }

    fn set_back(
        &self,
        step: SetBack,
        name: &str,
        storage: &mut dyn Storage,
    ) -> Result<(), EngineError> {
        v2::set_back::correct(step, name, storage)
    }

    fn upgrade(
        &self,
        unique: &[u8; 16],
        now_ms: u64,
        names: usize,
        storage: &mut dyn Storage,
    ) -> Result<bool, EngineError> {
        v2::upgrade::step(unique, now_ms, names, storage)
    }
}

enum Version {
    One,
    Two,
}

impl Version {
    fn of(options: &MountOptions) -> Option<Self> {
        match options.get("version").map(String::as_str) {
            None | Some("" | "1") => Some(Self::One),
            Some("2") => Some(Self::Two),
            Some(_) => None,
        }
    }
}

static UNKNOWN_VERSION: LazyLock<Router> = LazyLock::new(|| {
    Router::secrets("kv").on_unknown_path(|_| {
        EngineError::invalid("the mount's 'version' option must be 1 or 2; tune the mount")
    })
});

const COVERAGE: Coverage = Coverage {
    trash: Claim::HOOK,
    restore: Claim::NotApplicable("it changes nothing outside the cluster"),
    promotion: Claim::HOOK,
    history: Claim::HOOK,
    sync: Claim::Hook(SyncSource::Secrets),
    pause: Claim::NotApplicable("it changes no external system"),
    password_check: Claim::NotApplicable("it keeps no credential of an external system"),
    managed_keys: NO_MANAGED_KEYS,
};
