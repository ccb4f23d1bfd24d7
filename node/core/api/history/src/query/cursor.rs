//! The `next` value of a page, which a client returns as `after`.

use conclave_kernel::Error;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Encodes a cursor as the `next` value, which is empty if there is no further page.
pub(crate) fn encode(cursor: Option<impl Serialize>) -> String {
    cursor.map(|cursor| hex::encode(serde_json::json!(cursor).to_string())).unwrap_or_default()
}

/// Decodes the `after` parameter. Returns `None` for the first page.
pub(crate) fn decode<T: DeserializeOwned>(after: Option<&str>) -> Result<Option<T>, Error> {
    let Some(text) = after.filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    let cursor = hex::decode(text).ok().and_then(|json| serde_json::from_slice(&json).ok());
    cursor
        .map(Some)
        .ok_or_else(|| Error::invalid("'after' must be the 'next' value of the previous page"))
}
