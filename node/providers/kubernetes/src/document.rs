//! Fields whose text usually comes from a file.

use conclave_mount::EngineError;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Parses JSON or YAML. `shape` describes `T` for the error.
pub(crate) fn parse<T: DeserializeOwned>(
    field: &str,
    text: &str,
    shape: &str,
) -> Result<T, EngineError> {
    if text.len() > DOCUMENT_BYTES_MAX {
        return Err(EngineError::invalid(format!("{field} is larger than 256 KiB")));
    }
    let text = text.trim_start_matches('\u{feff}');
    let value = serde_json::from_str(text).ok().or_else(|| serde_saphyr::from_str(text).ok());
    let parsed = value.filter(Value::is_object).and_then(|value| T::deserialize(value).ok());
    parsed.ok_or_else(|| EngineError::invalid(format!("{field} must be JSON or YAML with {shape}")))
}

/// Removes a byte order mark and surrounding white space.
pub(crate) fn trim(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim()
}

const DOCUMENT_BYTES_MAX: usize = 256 << 10;
