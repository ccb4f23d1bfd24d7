//! `conclave list` and `scan`.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use conclave_sdk::Operation;
use serde_json::Value;

use super::read::nothing_at;
use super::{Context, Failure, path};
use crate::answer::{self, Answer};
use crate::flags::Count;
use crate::output::{self, Format, Output};
use crate::style::Style;

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Print only this field of the response
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
    /// Show details for each key [env: CONCLAVE_DETAILED]
    #[arg(long)]
    detailed: bool,
    #[command(flatten)]
    page: Page,
    /// API path, such as `secret/metadata`
    #[arg(value_name = "PATH")]
    path: String,
}

#[derive(Debug, Args)]
pub(crate) struct Page {
    /// List only keys after this one, usually the last key of the previous page
    #[arg(long, value_name = "NAME")]
    after: Option<String>,
    /// Maximum number of keys; 0 or -1 means no limit
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    limit: Option<Count>,
}

impl Page {
    pub(crate) fn query(&self) -> BTreeMap<String, String> {
        let after = self.after.clone().map(|after| ("after".to_owned(), after));
        let limit = self.limit.and_then(Count::positive);
        let limit = limit.map(|limit| ("limit".to_owned(), limit.to_string()));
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
        let Some(answer) = api.look(operation, &path, &self.page.query()).await? else {
            return nothing_below(&path, format, context.style);
        };
        match &self.field {
            _ if answer.only_warns() && !format.is_table() => {
                Ok(nothing_below(&path, format, context.style)?.with_notes(&answer.warning_text()))
            }
            None if answer.only_warns() => answer.show(format, None),
            _ if answer.wrap_info.is_some() => answer.show(format, self.field.as_deref()),
            Some(field) => answer::one_field(format, answer.data.get(field).cloned(), field),
            None if context.is_detailed(self.detailed) && answer.keys().is_some() => {
                Ok(match format.is_table() {
                    true => detailed(&answer),
                    false => Output::document(format, &answer.envelope()),
                })
            }
            None => show(&answer, format, &path),
        }
    }
}

/// An empty list is an error. For JSON and YAML, Vault's CLI prints `{}` and exits with 2.
pub(crate) fn nothing_below(path: &str, format: Format, style: Style) -> Result<Output, Failure> {
    if format.is_table() || style == Style::Conclave {
        return Err(nothing_at(path));
    }
    let empty = Value::Object(serde_json::Map::new());
    Ok(Output::document(format, &empty).with_code(crate::EXIT_SERVER))
}

/// Renders the keys. JSON and YAML get the list without the response envelope.
pub(crate) fn show(answer: &Answer, format: Format, path: &str) -> Result<Output, Failure> {
    let keys =
        answer.keys().ok_or_else(|| Failure::Server(format!("No entries found at {path}")))?;
    if !format.is_table() {
        return Ok(Output::document(format, &Value::Array(keys.clone())));
    }
    let rows: Vec<Vec<String>> = keys.iter().map(|key| vec![output::plain(key)]).collect();
    Ok(Output::good(output::table(&["Keys"], &rows)).with_notes(&answer.warning_text()))
}

/// Renders the keys with a column for each field of `key_info`.
pub(crate) fn detailed(answer: &Answer) -> Output {
    let known = &answer.data["key_info"];
    let names: Vec<String> = answer.keys().into_iter().flatten().map(output::plain).collect();
    let fields = names.iter().filter_map(|name| known[name].as_object());
    let fields: BTreeSet<&str> = fields.flat_map(|one| one.keys().map(String::as_str)).collect();
    let row = |name: &String| {
        let cell = |field: &&str| known[name].get(*field).map(output::plain).unwrap_or_default();
        [name.clone()].into_iter().chain(fields.iter().map(cell)).collect()
    };
    let rows: Vec<Vec<String>> = names.iter().map(row).collect();
    let titles: Vec<&str> = ["Keys"].into_iter().chain(fields.iter().copied()).collect();
    Output::good(output::table(&titles, &rows)).with_notes(&answer.warning_text())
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
    fn a_name_of_which_nothing_is_known_has_its_row_among_the_details() {
        let data = json!({"keys": ["app", "team/"], "key_info": {"app": {"version": 2}}});
        let shown = detailed(&Answer { data, ..Answer::default() });
        crate::golden::check("output/list-detailed.txt", &shown.text);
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
