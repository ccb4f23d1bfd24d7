//! `conclave namespace list` and `scan`.

use std::collections::BTreeMap;

use clap::Args;
use conclave_sdk::Operation;

use super::{Context, Failure, TABLE};
use crate::answer::Answer;
use crate::commands::list;
use crate::output::{Format, Output};
use crate::style::Style;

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
        match context.api().await?.names(operation, TABLE, &BTreeMap::new()).await? {
            Some(answer) if context.is_detailed(self.detailed) => Ok(detailed(&answer, format)),
            Some(answer) => list::show(&answer, format, TABLE),
            None if format.is_table() || context.style == Style::Conclave => {
                Err(Failure::Server("No namespaces found".to_owned()))
            }
            None => list::nothing_below(TABLE, format, context.style),
        }
    }
}

/// JSON and YAML get `key_info`, which is keyed by path.
fn detailed(answer: &Answer, format: Format) -> Output {
    match format.is_table() {
        true => list::detailed(answer),
        false => Output::document(format, &answer.data["key_info"]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn all_that_is_known_is_shown_as_agreed() {
        let known = json!({
            "a/": {"id": "x1", "path": "a/", "custom_metadata": {"team": "one"}},
            "b/": {"id": "y2", "path": "b/", "custom_metadata": {}, "locked": true},
        });
        let data = json!({"keys": ["a/", "b/"], "key_info": known});
        let answer = Answer { data, ..Answer::default() };
        crate::golden::check(
            "output/namespace-list-detailed.txt",
            &detailed(&answer, Format::Table).text,
        );
        assert_eq!(detailed(&answer, Format::Raw).text, format!("{known}\n"));
    }
}
