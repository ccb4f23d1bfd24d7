//! `conclave policy read`.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::{Value, json};

use super::arguments::clean_name;
use crate::{Context, Failure, Format, Output};

#[derive(Debug, Args)]
pub(crate) struct Read {
    /// Name of the policy
    #[arg(value_name = "NAME")]
    name: String,
}

impl Read {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let name = clean_name(&self.name)?;
        let path = format!("sys/policies/acl/{name}");
        let response = context.api().await?.read(&path, &BTreeMap::new()).await;
        let response =
            response.map_err(|failure| failure.during(&format!("reading policy named {name}")))?;
        let text = response.as_ref().and_then(|response| response.data.get("policy")?.as_str());
        let text = text.ok_or_else(|| Failure::Server(format!("No policy named: {name}")))?;
        Ok(render(text, format))
    }
}

fn render(text: &str, format: Format) -> Output {
    if format.is_table() {
        return Output::new(format!("{}\n", text.trim()));
    }
    let policy: Value = json!({ "policy": text });
    Output::document(format, &policy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_policy_text_is_printed() {
        let text = "\npath \"a\" {\n}\n\n";
        assert_eq!(render(text, Format::Table).text, "path \"a\" {\n}\n");
        assert!(render(text, Format::Raw).text.starts_with("{\"policy\":\"\\npath "));
    }
}
