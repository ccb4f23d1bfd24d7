//! `conclave namespace patch`.

use std::collections::BTreeMap;

use clap::Args;
use conclave_sdk::Operation;
use serde_json::{Value, json};

use super::routes::{not_found, route};
use crate::{Context, Failure, Output, values};

#[derive(Debug, Args)]
pub(crate) struct Patch {
    /// Custom metadata as key=value; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    custom_metadata: Vec<String>,
    /// Custom metadata key to remove; can be repeated
    #[arg(long, value_name = "KEY")]
    remove_custom_metadata: Vec<String>,
    /// Print only this field of the response
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
    /// Path relative to the current namespace
    #[arg(value_name = "PATH")]
    path: String,
}

impl Patch {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let (route, body) = (route(&self.path)?, self.body()?);
        let (api, query) = (context.api().await?, BTreeMap::new());
        let action = "patching namespace";
        let response = api.call(action, Operation::Patch, &route, &query, Some(&body)).await;
        response.map_err(not_found)?.show(format, self.field.as_deref())
    }

    fn body(&self) -> Result<Value, Failure> {
        let mut metadata = values::pairs(&self.custom_metadata)?;
        metadata.extend(self.remove_custom_metadata.iter().map(|key| (key.clone(), Value::Null)));
        Ok(json!({ "custom_metadata": metadata }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(line: &str) -> Option<Value> {
        crate::testing::parse::<Patch>(line).ok()?.body().ok()
    }

    #[test]
    fn custom_metadata_is_patched_by_key() {
        let line = "patch -custom-metadata=a=1 -custom-metadata b=x=y -remove-custom-metadata=c ns";
        let expected = json!({"custom_metadata": {"a": "1", "b": "x=y", "c": null}});
        assert_eq!(body(line), Some(expected));
        assert_eq!(body("patch ns"), Some(json!({"custom_metadata": {}})));
        assert_eq!(body("patch -custom-metadata=a ns"), None);
    }
}
