//! Fetches and prints the paged reports of access reviews.

use serde_json::Value;

use crate::{Context, Failure, Output, output};

/// Requests all pages of `sys/access/NAME`, whose rows are in `field`. `table` renders the data.
pub(super) async fn run(
    context: &Context,
    name: &str,
    mut body: Value,
    field: &str,
    table: impl FnOnce(&Value) -> String,
) -> Result<Output, Failure> {
    let (format, api) = (context.format()?, context.api().await?);
    let (path, mut rows) = (format!("sys/access/{name}"), Vec::new());
    body["limit"] = PAGE_ROWS.into();
    loop {
        let response = api.write("reviewing access", &path, &body).await?;
        let mut data = response.object().cloned().unwrap_or_default();
        rows.extend(items(&response.data[field]).cloned());
        if let Some(next) = data.remove("next").filter(|next| next != "") {
            body["after"] = next;
            continue;
        }
        data.insert(field.into(), rows.into());
        data.insert("warnings".into(), response.warnings.clone().into());
        return Ok(match format.is_table() {
            true => Output::new(table(&data.into())).with_notes(&response.warning_text()),
            false => Output::document(format, &data.into()),
        });
    }
}

/// A table, or `empty` if it has no rows.
pub(super) fn table_or(empty: &str, header: &[&str], rows: &[Vec<String>]) -> String {
    if rows.is_empty() { format!("{empty}\n") } else { output::table(header, rows) }
}

/// `text`, with a note if the server marked the report as incomplete.
pub(super) fn with_gaps(data: &Value, text: String) -> String {
    match data["complete"] == false {
        true => text + "\nIncomplete: subjects may be missing. See the warnings.\n",
        false => text,
    }
}

/// One row for each item in each subject's `field`: the subject's kind and name, then `cells`.
pub(super) fn subject_rows(
    data: &Value,
    field: &str,
    cells: fn(&Value) -> Vec<String>,
) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    for subject in items(&data["subjects"]) {
        let [kind, namespace, name, id] =
            ["kind", "namespace", "name", "id"].map(|key| output::plain(&subject[key]));
        let detail = match kind.as_str() {
            _ if subject["token_type"] == "batch" => format!("batch {id}"),
            "token" => id,
            _ => joined(&subject["aliases"], ", "),
        };
        let name = if detail.is_empty() {
            [namespace, name].concat()
        } else {
            format!("{namespace}{name} ({detail})")
        };
        rows.extend(
            items(&subject[field])
                .map(|item| [vec![kind.clone(), name.clone()], cells(item)].concat()),
        );
    }
    rows
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn joined(list: &Value, separator: &str) -> String {
    items(list).map(output::plain).collect::<Vec<_>>().join(separator)
}

const PAGE_ROWS: u64 = 10_000;
