//! Verifies identity tokens in tests.

use conclave_barrier::Transaction;
use serde_json::{Map, Value};

use crate::jws::Unverified;
use crate::signing_key::KeyRecord;
use crate::store;

/// The claims of `token`, if a published pair of the named key signed it.
pub fn verify(
    tx: &mut Transaction,
    key: &str,
    token: &str,
    now_ms: u64,
) -> Option<Map<String, Value>> {
    let key: KeyRecord = store::load(tx, key).ok()??;
    Unverified::parse(token)?.verify(key.published(now_ms))
}
