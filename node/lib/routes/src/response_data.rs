//! Parses the data of a response, and rejects what cannot have come from its route.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The response type of a route.
pub trait ResponseData: DeserializeOwned + Serialize + Default {
    /// Parses a response's data; `None` if it is of another type.
    ///
    /// Every field has a default, so an empty or unrelated response would parse too, and a client
    /// would report a success or an empty list that it never got. The data must therefore have at
    /// least one of the type's fields. A route without data accepts any response.
    fn parse(data: &Value) -> Option<Self> {
        let parsed = Self::deserialize(data).ok();
        match serde_json::to_value(Self::default()).ok()? {
            Value::Object(known) => {
                let sent = data.as_object()?;
                parsed.filter(|_| known.is_empty() || known.keys().any(|it| sent.contains_key(it)))
            }
            _ => Some(parsed.unwrap_or_default()),
        }
    }
}

impl<T: DeserializeOwned + Serialize + Default> ResponseData for T {}

/// The error for data that [`ResponseData::parse`] rejects. It quotes nothing, because a value may
/// be a secret.
pub const UNEXPECTED: &str = "the response is not the one that this path returns; check the address and any proxy, and whether the request took effect";
