//! `conclave namespace list` and `scan`.

use std::collections::BTreeSet;

use std::collections::BTreeMap;

use clap::Args;
use conclave_sdk::Operation;
use serde_json::Value;

use super::{Context, Failure, TABLE};
use crate::answer::Answer;
use crate::commands::list;
use crate::output::{self, Format, Output};
use crate::style::Style;

/// List namespaces.
#[derive(Debug, Args)]
pub(crate) struct List {
    /// Show all there is to know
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

/// A column for each thing that is known of any of them.
fn detailed(answer: &Answer, format: Format) -> Output {
    let known = answer.data.get("key_info").cloned().unwrap_or_default();
    if !format.is_table() {
        return Output::document(format, &known);
    }
    let namespaces: Vec<_> = known.as_object().into_iter().flatten().collect();
    let fields = namespaces.iter().filter_map(|(_, one)| one.as_object());
    let fields: BTreeSet<&str> = fields.flat_map(|one| one.keys().map(String::as_str)).collect();
    let row = |(path, one): &(&String, &Value)| {
        let cell = |field: &&str| one.get(*field).map(output::plain).unwrap_or_default();
        [(*path).clone()].into_iter().chain(fields.iter().map(cell)).collect()
    };
    let rows: Vec<Vec<String>> = namespaces.iter().map(row).collect();
    let titles: Vec<&str> = ["Keys"].into_iter().chain(fields.iter().copied()).collect();
    Output::good(output::table(&titles, &rows)).with_notes(&answer.warning_text())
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
