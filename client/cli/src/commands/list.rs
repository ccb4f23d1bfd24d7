//! `conclave list` and `scan`.

use std::collections::BTreeMap;

use clap::Args;
use conclave_sdk::Operation;
use serde_json::Value;

use super::read::nothing_at;
use super::{Context, Failure, path};
use crate::answer::{self, Answer};
use crate::output::{self, Format, Output};
use crate::style::Style;

/// List the names below a path.
#[derive(Debug, Args)]
pub(crate) struct List {
    /// Print only this field of the answer
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
    #[command(flatten)]
    page: Page,
    /// The path, as the API has it: `secret/metadata`
    #[arg(value_name = "PATH")]
    path: String,
}

/// Which of the names.
#[derive(Debug, Args)]
pub(crate) struct Page {
    /// Only names behind this one: the last of the page before
    #[arg(long, value_name = "NAME")]
    after: Option<String>,
    /// At most so many names
    #[arg(long, value_name = "COUNT")]
    limit: Option<u64>,
}

impl Page {
    pub(crate) fn query(&self) -> BTreeMap<String, String> {
        let after = self.after.clone().map(|after| ("after".to_owned(), after));
        let limit = self.limit.map(|limit| ("limit".to_owned(), limit.to_string()));
        after.into_iter().chain(limit).collect()
    }
}

impl List {
    pub(crate) async fn run(
        &self,
        operation: Operation,
        context: &Context,
    ) -> Result<Output, Failure> {
        let format = context.format()?;
        let path = path::clean(&self.path)?;
        let api = context.wrapping_api().await?;
        let Some(answer) = api.names(operation, &path, &self.page.query()).await? else {
            return nothing_below(&path, format, context.style);
        };
        match &self.field {
            _ if answer.wrap_info.is_some() => answer.show(format, self.field.as_deref()),
            Some(field) => answer::one_field(format, answer.data.get(field).cloned(), field),
            None => show(&answer, format, &path),
        }
    }
}

/// A list without names is no answer; scripts of other suites parse what they get all the same.
pub(crate) fn nothing_below(path: &str, format: Format, style: Style) -> Result<Output, Failure> {
    if format.is_table() || style == Style::Conclave {
        return Err(nothing_at(path));
    }
    let empty = Value::Object(serde_json::Map::new());
    Ok(Output::document(format, &empty).with_code(crate::EXIT_SERVER))
}

/// The names; scripts get the list alone.
pub(crate) fn show(answer: &Answer, format: Format, path: &str) -> Result<Output, Failure> {
    let keys =
        answer.keys().ok_or_else(|| Failure::Server(format!("No entries found at {path}")))?;
    if !format.is_table() {
        return Ok(Output::document(format, &Value::Array(keys.clone())));
    }
    let rows: Vec<Vec<String>> = keys.iter().map(|key| vec![output::plain(key)]).collect();
    Ok(Output::good(output::table(&["Keys"], &rows)).with_notes(&answer.warning_text()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn names_are_shown_as_agreed() {
        let answer = Answer { data: json!({"keys": ["app", "team/"]}), ..Answer::default() };
        let shown = |format| show(&answer, format, "a").expect("there are names").text;
        crate::golden::check("output/list.txt", &shown(Format::Table));
        crate::golden::check("output/list.json", &shown(Format::Json));
        crate::golden::check("output/list.yaml", &shown(Format::Yaml));
    }

    #[test]
    fn scripts_of_other_suites_can_parse_an_empty_list() {
        let told = nothing_below("a", Format::Json, Style::Vault).expect("an answer");
        assert_eq!((told.text.as_str(), told.code), ("{}\n", crate::EXIT_SERVER));
        assert!(nothing_below("a", Format::Table, Style::Vault).is_err());
        assert!(nothing_below("a", Format::Json, Style::Conclave).is_err());
    }

    #[test]
    fn an_empty_list_is_two() {
        let answer = Answer { data: json!({"keys": []}), ..Answer::default() };
        let failure = show(&answer, Format::Json, "a/b").expect_err("nothing to show");
        assert_eq!(failure.to_string(), "No entries found at a/b");
        assert_eq!(failure.exit_code(), crate::EXIT_SERVER);
    }
}
