//! KV version 1: secrets without a history, at the path that their writer gives.
//!
//! A secret may say in a field `ttl` or `lease` for how long its readers should keep it; nothing
//! ends then.

#[cfg(test)]
mod tests;

use std::sync::LazyLock;

use conclave_mount::fields::DurationMs;
use conclave_mount::{EngineError, Operation, Request, Router};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::plain;

pub(crate) static ROUTER: LazyLock<Router> = LazyLock::new(|| plain::router::<Kv1>("kv"));

struct Kv1;

impl plain::Unversioned for Kv1 {
    const EMITS_EVENTS: bool = true;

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
        if !plain::filters_lists(&request.mount.options) {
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

#[derive(Deserialize)]
struct Hint<'a> {
    #[serde(borrow, default)]
    ttl: Option<&'a RawValue>,
    #[serde(borrow, default)]
    lease: Option<&'a RawValue>,
}

/// The directory of secrets.
pub(crate) const SECRETS: &str = "secrets";
