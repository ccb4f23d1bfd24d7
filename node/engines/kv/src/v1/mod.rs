//! KV version 1: one unversioned secret at each path.
//!
//! ```text
//! secrets/<path>       the secret's JSON
//! trash/<path>/<id>    a deleted secret
//! ```
//!
//! A secret's `ttl` or `lease` field becomes the response's `lease_duration`. It only tells clients
//! how long to cache the secret; nothing expires.

#[cfg(test)]
mod tests;

use std::sync::LazyLock;

use bytes::Bytes;
use conclave_mount::fields::DurationMs;
use conclave_mount::{EngineError, Operation, Request, Router, Storage, Transactional, trash};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::unversioned::{self, UnversionedRecord};

pub(crate) static ROUTER: LazyLock<Router> = LazyLock::new(|| unversioned::router::<Kv1>("kv"));

pub(crate) struct Kv1;

impl unversioned::Unversioned for Kv1 {
    const EMITS_EVENTS: bool = true;
    const TRASH_KIND: Option<&'static str> = Some("kv-v1");

    fn row(request: &Request) -> Result<String, EngineError> {
        Ok(format!("{SECRETS}/{}", request.path))
    }

    fn keep_ms(request: &Request, data: &[u8]) -> u64 {
        let hint = serde_json::from_slice::<Hint<'_>>(data).ok();
        let ttl = hint.and_then(|hint| serde_json::from_str(hint.ttl.or(hint.lease)?.get()).ok());
        ttl.map_or(request.mount.default_lease_ttl_ms, |DurationMs(ms)| ms)
    }

    /// With the mount's option `list_filter`, the caller must be allowed to read or list the name.
    fn is_visible(request: &Request, name: &str) -> bool {
        if !unversioned::filters_lists(&request.mount.options) {
            return true;
        }
        let path = format!("{}{name}", request.path);
        let may = |operation| {
            request.caller.rights.as_ref().is_some_and(|rights| rights.may(operation, &path))
        };
        match name.ends_with('/') {
            true => may(Operation::List) || may(Operation::Scan),
            false => may(Operation::Read),
        }
    }
}

impl Transactional for Kv1 {
    fn path(&self, name: &str) -> String {
        name.to_owned()
    }

    fn body(&self, data: &RawValue, _cas: Option<u64>) -> Bytes {
        data.get().to_owned().into()
    }

    fn data(&self, response: &[u8]) -> serde_json::Result<Box<RawValue>> {
        serde_json::from_slice(response)
    }

    fn reread(
        &self,
        name: &str,
        _: Option<u64>,
        data: &RawValue,
        storage: &mut dyn Storage,
    ) -> Result<Option<Bytes>, EngineError> {
        // The transaction itself may have deleted the secret after reading it.
        let deleted = trash::rows(storage, name)?.into_iter().take(1);
        for row in deleted.chain([format!("{SECRETS}/{name}")]) {
            if let Some(stored) = storage.load::<UnversionedRecord>(&row)?
                && stored.data.trim_ascii() == data.get().as_bytes()
            {
                return Ok(Some(stored.data));
            }
        }
        Ok(None)
    }

    fn version(&self, _: &str, _: &mut dyn Storage) -> Result<Option<u64>, EngineError> {
        Ok(None)
    }
}

#[derive(Deserialize)]
struct Hint<'a> {
    #[serde(borrow, default)]
    ttl: Option<&'a RawValue>,
    #[serde(borrow, default)]
    lease: Option<&'a RawValue>,
}

/// The storage directory of the secrets.
pub(crate) const SECRETS: &str = "secrets";
