//! Reports secrets that exceed Conclave's limits.

use serde_json::Value;

use crate::{Error, View};

/// Adds what to do to the error for a secret that does not fit into one log entry.
pub(super) fn explain(error: Error, data: &[u8]) -> Error {
    match error {
        Error::Failed(_) if data.len() > VALUE_BYTES_MAX => Error::failed(format!(
            "its data has {} bytes, the limit is {VALUE_BYTES_MAX}; before the cut-over, compress it \
             or split it into several secrets in Vault, and repeat the dry run",
            data.len()
        )),
        other => other,
    }
}

/// Reports a secret that a listener with the default limits would not let a client write back.
pub(super) fn check_writable(source: &View, data: &[u8]) {
    // An entry has at least two bytes.
    if data.len() < 2 * ENTRIES_MAX {
        return;
    }
    let (values, entries) = measure(&serde_json::from_slice(data).unwrap_or_default());
    if values > VALUES_MAX || entries > ENTRIES_MAX {
        source.note(&format!(
            "it can be read, but has too many keys and values ({values}) to be written back; split \
             it, or raise each listener's max_json_token (up to 100,000), max_request_json_strings, \
             max_json_object_entry_count and max_json_array_element_count above that number"
        ));
    }
}

/// The number of keys and values, and the most entries of one object or array.
fn measure(value: &Value) -> (usize, usize) {
    let add = |(values, entries): (usize, usize), (more, own)| (values + more, entries.max(own));
    match value {
        Value::Array(items) => items.iter().map(measure).fold((1, items.len()), add),
        Value::Object(map) => map.values().map(measure).fold((1 + map.len(), map.len()), add),
        _ => (1, 0),
    }
}

const VALUE_BYTES_MAX: usize = 1 << 20;
const ENTRIES_MAX: usize = 10_000;
/// The listener's default, less the request around the secret.
const VALUES_MAX: usize = 20_090;
