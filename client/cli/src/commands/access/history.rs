//! `conclave access history` and `conclave access last-use`.

use std::collections::BTreeMap;

use clap::Args;
use conclave_sdk::Operation;
use serde_json::Value;

use super::pages::{self, PAGE_ROWS_MAX};
use crate::commands::review::{items, joined, table_or};
use crate::output::{Format, plain};
use crate::{Context, Failure, Output, Response};

#[derive(Debug, Args)]
pub(crate) struct History {
    /// A secret, role, user or key; a mount or a final slash selects all below it
    path: String,
    /// Start at this time: RFC 3339, a date, or a duration ago such as 24h
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// The most entries to show
    #[arg(long, default_value_t = 1000)]
    limit: u64,
}

impl History {
    pub(super) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, since) = (context.format()?, self.since.as_deref());
        let response = read(context, "history", &self.path, since, self.limit).await?;
        let columns = [
            ("Path", "path"),
            ("Action", "action"),
            ("Version", "version"),
            ("Name", "display_name"),
            ("Entity", "entity_name"),
            ("Accessor", "accessor"),
            ("Count", "count"),
            ("First", "first_time"),
            ("Last", "last_time"),
        ];
        let entries = items(&response.data["entries"]).cloned().map(with_login_name).collect();
        let text = table("No access was recorded.", &entries, &columns);
        Ok(show(format, &response, text))
    }
}

/// Replaces a generated entity name with that of its user or role.
fn with_login_name(mut entry: Value) -> Value {
    let has_login = entry["login_name"].as_str().is_some_and(|name| !name.is_empty());
    if has_login && plain(&entry["entity_name"]).starts_with("entity_") {
        entry["entity_name"] = entry["login_name"].take();
    }
    entry
}

#[derive(Debug, Args)]
pub(crate) struct LastUse {
    /// A secret, role, user or key; a mount or a final slash selects all below it
    #[arg(default_value = "/")]
    path: String,
    /// The most entries to show
    #[arg(long, default_value_t = 1000)]
    limit: u64,
}

impl LastUse {
    pub(super) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let response = read(context, "last-use", &self.path, None, self.limit).await?;
        let columns = [("Path", "path"), ("Last use", "last_time")];
        let text = table("No use was recorded.", &response.data["entries"], &columns);
        Ok(show(format, &response, text))
    }
}

async fn read(
    context: &Context,
    name: &str,
    path: &str,
    since: Option<&str>,
    limit: u64,
) -> Result<Response, Failure> {
    let mut query = BTreeMap::from([("path".to_owned(), path.to_owned())]);
    query.insert("limit".to_owned(), limit.min(PAGE_ROWS_MAX).to_string());
    query.extend(since.map(|since| ("since".to_owned(), since.to_owned())));
    let (api, route) = (context.api().await?, format!("sys/access/{name}"));
    let (api, route) = (&api, &route);
    let fetch = |after: Option<String>| {
        let mut query = query.clone();
        query.extend(after.map(|after| ("after".to_owned(), after)));
        async move { api.call("reading the access history", Operation::Read, route, &query, None).await }
    };
    pages::follow(fetch(None).await?, limit, |after| fetch(Some(after))).await
}

/// A table of `list`. Each column has a title and a field.
pub(super) fn table(empty: &str, list: &Value, columns: &[(&str, &str)]) -> String {
    let cell = |value: &Value| match value {
        Value::Array(_) => joined(value, ", "),
        _ if value.as_u64() == Some(0) => String::new(),
        _ => plain(value),
    };
    let row = |item: &Value| Vec::from_iter(columns.iter().map(|(_, field)| cell(&item[*field])));
    let header = Vec::from_iter(columns.iter().map(|(title, _)| *title));
    table_or(empty, &header, &Vec::from_iter(items(list).map(row)))
}

/// The response as a document, or `text` followed by the time that it covers.
pub(super) fn show(format: Format, response: &Response, text: String) -> Output {
    if !format.is_table() {
        let mut data = response.object().cloned().unwrap_or_default();
        data.insert("warnings".into(), response.warnings.clone().into());
        return Output::document(format, &data.into());
    }
    let (window, mut lines) = (&response.data["window"], vec![text]);
    let times = |span: &Value| format!("{} to {}", plain(&span["from"]), plain(&span["to"]));
    lines.push(match (window["recording"] == true, window["complete"] == true) {
        (false, _) => "The history is turned off; see sys/config/access-history.".to_owned(),
        (true, true) => format!("Covers {}, without gaps.", times(window)),
        (true, false) => format!("Covers {}. Incomplete: check the audit log.", times(window)),
    });
    for gap in items(&window["gaps"]) {
        let cause = format!("{} {}", plain(&gap["node"]), plain(&gap["reason"]));
        lines.push(format!("Gap from {}: {}", times(gap), cause.trim()));
    }
    if response.data["truncated"] == true {
        lines.push("There are more entries; raise -limit.".to_owned());
    }
    Output::new(lines.join("\n") + "\n").with_notes(&response.warning_text())
}
