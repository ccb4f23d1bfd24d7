//! The `bindings` field.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use conclave_hcl::Value;
use conclave_mount::EngineError;
use conclave_provider::{List, Setting};
use prost::Message;
use schemars::JsonSchema;
use serde::Serialize;

/// Sorted IAM roles by resource name.
#[derive(Clone, PartialEq, Message, Serialize, JsonSchema)]
pub(crate) struct Bindings(
    #[prost(btree_map = "string, message", tag = "1")] pub(crate) BTreeMap<String, List>,
);

impl Setting for Bindings {
    type Input = String;

    fn update(&mut self, text: String) -> Result<(), EngineError> {
        let decoded = BASE64_STANDARD.decode(text.split_whitespace().collect::<String>()).ok();
        let text = decoded.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or(text);
        let body = conclave_hcl::parse(text.trim_start_matches('\u{feff}'))
            .map_err(|error| EngineError::invalid(format!("invalid 'bindings': {error}")))?;
        self.0.clear();
        self.collect(&[], &Value::Object(body)).ok_or_else(|| {
            EngineError::invalid(
                "'bindings' may contain only blocks like resource \"<name>\" { roles = [\"roles/viewer\"] }",
            )
        })
    }
}

impl Bindings {
    /// Any other key is refused, because a dropped `condition` would widen the binding.
    fn collect(&mut self, keys: &[&str], value: &Value) -> Option<()> {
        match (keys, value) {
            (["resource", name, "roles"], Value::String(role)) if role.contains("roles/") => {
                let List(roles) = self.0.entry((*name).to_owned()).or_default();
                if let Err(index) = roles.binary_search(role) {
                    roles.insert(index, role.clone());
                }
                Some(())
            }
            (_, Value::List(list)) => {
                list.iter().try_for_each(|item| self.collect(keys, &item.value))
            }
            (_, Value::Object(body)) => (body.items.iter()).try_for_each(|item| {
                self.collect(&[keys, &item.keys_text()].concat(), &item.value)
            }),
            _ => None,
        }
    }
}
