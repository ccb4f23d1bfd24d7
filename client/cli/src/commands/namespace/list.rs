//! `conclave namespace list` and `scan`.

use std::collections::BTreeMap;

use clap::Args;
use conclave_sdk::Operation;

use super::routes::NAMESPACES;
use crate::commands::list;
use crate::{Context, Failure, Format, Output, Response, Style};

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Show detailed information
    #[arg(long)]
    detailed: bool,
}

impl List {
    pub(crate) async fn run(
        &self,
        operation: Operation,
        context: &Context,
    ) -> Result<Output, Failure> {
        let format = context.format()?;
        match context.api().await?.keys(operation, NAMESPACES, &BTreeMap::new()).await? {
            Some(response) if context.is_detailed(self.detailed) => Ok(detailed(&response, format)),
            Some(response) => list::show(&response, format, NAMESPACES),
            None if format.is_table() || context.style == Style::Conclave => {
                Err(Failure::Server("No namespaces found".to_owned()))
            }
            None => list::no_keys(NAMESPACES, format, context.style),
        }
    }
}

/// JSON and YAML get `key_info`, which is keyed by path.
fn detailed(response: &Response, format: Format) -> Output {
    match format.is_table() {
        true => list::detailed(response),
        false => Output::document(format, &response.data["key_info"]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden;
    use serde_json::json;

    #[test]
    fn a_detailed_list_matches_the_golden_output() {
        let key_info = json!({
            "a/": {"id": "x1", "path": "a/", "custom_metadata": {"team": "one"}},
            "b/": {"id": "y2", "path": "b/", "custom_metadata": {}, "locked": true},
        });
        let data = json!({"keys": ["a/", "b/"], "key_info": key_info});
        let response = Response { data, ..Response::default() };
        golden("output/namespace-list-detailed.txt", &detailed(&response, Format::Table).text);
        assert_eq!(detailed(&response, Format::Raw).text, format!("{key_info}\n"));
    }
}
