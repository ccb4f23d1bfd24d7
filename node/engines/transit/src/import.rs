//! Stores another system's keys in an empty mount, whether or not they are exportable.

use conclave_mount::{Context, EngineError};

use crate::key::backup::{self, Restored};
use crate::key::{KeyRecord, PageRecord, store};
use crate::routes::import::{WRAPPING_KIND, WRAPPING_ROW};

/// A key with all of its versions.
pub struct Key {
    name: String,
    record: KeyRecord,
    pages: Vec<(u64, PageRecord)>,
}

impl Key {
    /// Decodes the JSON of a backup, as `restore` accepts it.
    ///
    /// # Errors
    /// The backup is malformed, or the key is not supported.
    pub fn from_backup(name: &str, json: &[u8]) -> Result<Self, EngineError> {
        store::check_name(name)?;
        let Restored { key, older, .. } = backup::read(json)?;
        let pages = Vec::from_iter(store::paginate(older));
        Ok(Self { name: name.into(), record: key, pages })
    }

    /// The number of parts. Each fits into one log entry, which the whole key may not.
    pub fn parts(&self) -> usize {
        self.pages.len() + 1
    }

    /// Stores one part. The key exists once the last part is stored.
    ///
    /// # Errors
    /// As a write.
    pub fn store_part(&self, cx: &mut Context<'_>, index: usize) -> Result<(), EngineError> {
        match self.pages.get(index) {
            Some((number, page)) => cx.store(&store::page_row(&self.name, *number), page),
            None => store::create(cx, &self.name, &self.record, Vec::new()),
        }
    }

    /// Makes the latest version the mount's `wrapping_key`.
    ///
    /// # Errors
    /// It is not an RSA-4096 private key.
    pub fn store_as_wrapping_key(&self, cx: &mut Context<'_>) -> Result<(), EngineError> {
        if self.record.settings.kind()? != WRAPPING_KIND {
            return Err(EngineError::invalid("the wrapping key is not an RSA-4096 key"));
        }
        self.record.latest.private_key()?;
        cx.store(WRAPPING_ROW, &self.record.latest)
    }
}
