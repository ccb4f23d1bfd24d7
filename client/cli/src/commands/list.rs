//! `conclave list` and `scan`.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use conclave_sdk::Operation;
use serde_json::Value;

use crate::flags::Count;
use crate::{Context, Failure, Format, Output, Response, Style, exit, output, path, response};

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
        context.check_field(self.field.as_deref())?;
        let api = context.wrapping_api().await?;
        let Some(response) = api.lookup(operation, &path, &self.page.query()).await? else {
            return no_keys(&path, format, context.style);
        };
        match &self.field {
            _ if response.has_only_warnings() && !format.is_table() => {
                Ok(no_keys(&path, format, context.style)?.with_notes(&response.warning_text()))
            }
            None if response.has_only_warnings() => response.show(format, None),
            _ if response.wrap_info.is_some() => response.show(format, self.field.as_deref()),
            Some(field) => response::one_field(format, response.data.get(field).cloned(), field),
            None if context.is_detailed(self.detailed) && response.keys().is_some() => {
                Ok(match format.is_table() {
                    true => detailed(&response),
                    false => Output::document(format, &response.envelope()),
                })
            }
            None => show(&response, format, &path),
        }
    }
}

/// An empty list is an error. For JSON and YAML, Vault's CLI prints `{}` and exits with 2.
pub(crate) fn no_keys(path: &str, format: Format, style: Style) -> Result<Output, Failure> {
    if format.is_table() || style == Style::Conclave {
        return Err(Failure::no_value(path));
    }
    let empty = Value::Object(serde_json::Map::new());
    Ok(Output::document(format, &empty).with_code(exit::SERVER_ERROR))
}

/// Renders the keys. JSON and YAML get the list without the response envelope.
pub(crate) fn show(response: &Response, format: Format, path: &str) -> Result<Output, Failure> {
    let keys =
        response.keys().ok_or_else(|| Failure::Server(format!("No entries found at {path}")))?;
    if !format.is_table() {
        return Ok(Output::document(format, &Value::Array(keys.clone())));
    }
    let rows: Vec<Vec<String>> = keys.iter().map(|key| vec![output::plain(key)]).collect();
    Ok(Output::new(output::table(&["Keys"], &rows)).with_notes(&response.warning_text()))
}

/// Renders the keys with a column for each field of `key_info`.
pub(crate) fn detailed(response: &Response) -> Output {
    let key_info = &response.data["key_info"];
    let names: Vec<String> = response.keys().into_iter().flatten().map(output::plain).collect();
    let fields = names.iter().filter_map(|name| key_info[name].as_object());
    let fields: BTreeSet<&str> = fields.flat_map(|one| one.keys().map(String::as_str)).collect();
    let row = |name: &String| {
        let cell = |field: &&str| key_info[name].get(*field).map(output::plain).unwrap_or_default();
        [name.clone()].into_iter().chain(fields.iter().map(cell)).collect()
    };
    let rows: Vec<Vec<String>> = names.iter().map(row).collect();
    let titles: Vec<&str> = ["Keys"].into_iter().chain(fields.iter().copied()).collect();
    Output::new(output::table(&titles, &rows)).with_notes(&response.warning_text())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden;
    use serde_json::json;

    #[test]
    fn names_match_the_golden_output() {
        let response = Response { data: json!({"keys": ["app", "team/"]}), ..Response::default() };
        let shown = |format| show(&response, format, "a").expect("there are names").text;
        golden("output/list.txt", &shown(Format::Table));
        golden("output/list.json", &shown(Format::Json));
        golden("output/list.yaml", &shown(Format::Yaml));
    }

    #[test]
    fn a_key_without_key_info_has_a_detailed_row() {
        let data = json!({"keys": ["app", "team/"], "key_info": {"app": {"version": 2}}});
        let shown = detailed(&Response { data, ..Response::default() });
        golden("output/list-detailed.txt", &shown.text);
    }

    #[test]
    fn vault_style_prints_an_empty_list_as_an_empty_object() {
        let output = no_keys("a", Format::Json, Style::Vault).expect("a response");
        assert_eq!((output.text.as_str(), output.code), ("{}\n", exit::SERVER_ERROR));
        assert!(no_keys("a", Format::Table, Style::Vault).is_err());
        assert!(no_keys("a", Format::Json, Style::Conclave).is_err());
    }

    #[test]
    fn an_empty_list_exits_with_2() {
        let response = Response { data: json!({"keys": []}), ..Response::default() };
        let failure = show(&response, Format::Json, "a/b").expect_err("nothing to show");
        assert_eq!(failure.to_string(), "No entries found at a/b");
        assert_eq!(failure.exit_code(), exit::SERVER_ERROR);
    }
}
