//! The size limit for each value in a secret.
//!
//! The limit of a storage row is slightly higher. That leaves room for the keys, punctuation and
//! JSON escapes around a value of the maximum size.

use std::collections::BTreeMap;

use conclave_mount::{EngineError, StorageError};
use serde_json::value::RawValue;

const VALUE_BYTES_MAX: usize = 1 << 20;

/// Checks the size of each value in `secret`, a JSON object. A string is measured unescaped, and
/// any other value as JSON.
///
/// # Errors
/// `TooLarge`.
pub(crate) fn check(secret: &[u8]) -> Result<(), EngineError> {
    if secret.len() <= VALUE_BYTES_MAX {
        return Ok(());
    }
    let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(secret)
        .map_err(|_| EngineError::internal("a secret is not a valid JSON object"))?;
    match fields.values().map(|value| length(value)).find(|bytes| *bytes > VALUE_BYTES_MAX) {
        Some(bytes) => Err(StorageError::TooLarge { bytes, bytes_max: VALUE_BYTES_MAX }.into()),
        None => Ok(()),
    }
}

fn length(value: &RawValue) -> usize {
    serde_json::from_str::<String>(value.get()).map_or(value.get().len(), |text| text.len())
}

#[cfg(test)]
mod tests {
    use conclave_mount::ErrorCode;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_string_is_measured_unescaped() {
        let checked = |secret: &Value| check(secret.to_string().as_bytes()).map_err(|e| e.code);
        let lines = "a line of 31 characters and its\n".repeat(1 << 15);
        assert_eq!(lines.len(), VALUE_BYTES_MAX);
        assert_eq!(checked(&json!({"file": lines, "beside": "x".repeat(9_999)})), Ok(()));
        let longer = json!({"file": lines + "\n", "beside": 1});
        assert_eq!(checked(&longer), Err(ErrorCode::TooLarge));
    }

    #[test]
    fn other_values_are_measured_as_json() {
        let list = |bytes: usize| format!("{{\"list\":[\"{}\"]}}", "x".repeat(bytes - 4));
        assert!(check(list(VALUE_BYTES_MAX).as_bytes()).is_ok());
        let longer = check(list(VALUE_BYTES_MAX + 1).as_bytes()).map_err(|error| error.code);
        assert_eq!(longer, Err(ErrorCode::TooLarge));
    }
}
