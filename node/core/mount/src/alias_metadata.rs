//! The `alias_metadata` setting that the users and roles of every auth method have.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;

use crate::EngineError;
use crate::fields::{Pairs, present};
use crate::internal::Meaning;

/// `alias_metadata` in a request body. Include it with `#[serde(flatten)]`, and pass the stored
/// map to [`Context::set_alias_custom_metadata`](crate::Context::set_alias_custom_metadata).
#[derive(Debug, Default, Deserialize, JsonSchema)]
pub struct AliasMetadataBody {
    /// Custom metadata of the entity aliases that logins create.
    #[serde(default, deserialize_with = "present")]
    #[schemars(transform = Meaning::Other)]
    alias_metadata: Option<Option<Pairs>>,
}

impl AliasMetadataBody {
    /// Replaces `metadata` if the field was sent. `null` clears it.
    ///
    /// # Errors
    /// `InvalidRequest` if it exceeds the limits of an alias's custom metadata.
    pub fn apply(self, metadata: &mut BTreeMap<String, String>) -> Result<(), EngineError> {
        let Some(sent) = self.alias_metadata else { return Ok(()) };
        let Pairs(sent) = sent.unwrap_or_default();
        let bytes: usize = sent.iter().map(|(key, value)| key.len() + value.len()).sum();
        if sent.len() > KEYS_MAX || bytes > BYTES_MAX {
            return Err(EngineError::invalid(format!(
                "'alias_metadata' may have at most {KEYS_MAX} keys and {BYTES_MAX} bytes"
            )));
        }
        *metadata = sent;
        Ok(())
    }
}

const KEYS_MAX: usize = 64;
const BYTES_MAX: usize = 16 << 10;

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_field_is_kept_replaced_cleared_or_refused() {
        let keys_after = |body: Value| {
            let mut metadata = BTreeMap::from([("old".to_owned(), String::new())]);
            let body: AliasMetadataBody = serde_json::from_value(body).unwrap();
            body.apply(&mut metadata).ok().map(|()| metadata.into_keys().collect::<String>())
        };
        assert_eq!(keys_after(json!({})).unwrap(), "old");
        assert_eq!(keys_after(json!({"alias_metadata": ["new=1"]})).unwrap(), "new");
        assert_eq!(keys_after(json!({"alias_metadata": null})).unwrap(), "");
        assert_eq!(keys_after(json!({"alias_metadata": {"k": "v".repeat(BYTES_MAX)}})), None);
    }
}
