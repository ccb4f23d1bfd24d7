//! Request fields that hold a map.

use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// Also accepts a list of objects, as in `"default_extensions": [{"permit-pty": ""}]`, and takes a
/// `null` value for an empty one.
pub(crate) fn map<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(
    field: D,
) -> Result<T, D::Error> {
    let mut value = match Value::deserialize(field)? {
        Value::Null => return Ok(T::default()),
        Value::Array(items) if items.iter().all(Value::is_object) => {
            items.iter().filter_map(Value::as_object).flat_map(Clone::clone).collect()
        }
        other => other,
    };
    if let Value::Object(members) = &mut value {
        members.values_mut().filter(|one| one.is_null()).for_each(|one| *one = "".into());
    }
    T::deserialize(value).map_err(D::Error::custom)
}
