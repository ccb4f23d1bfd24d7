//! `conclave access history` and `conclave access last-use`.

use clap::Args;
use conclave_routes::Call;
use conclave_routes::fields::Integer;
use conclave_routes::history::{self, Entry, LastUseQuery, Query};
use serde::Serialize;
use serde_json::json;

use super::pages::{self, PAGE_ROWS_MAX, Paged};
use crate::api::Typed;
use crate::commands::review::table_or;
use crate::output::{Format, plain};
use crate::{Context, Failure, Output};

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
        let format = context.format()?;
        let call = |limit, after| {
            let query = Query { path: self.path.clone(), since: self.since.clone(), limit, after };
            history::READ.call(&[], &query)
        };
        let joined = read(context, self.limit, call).await?;
        let header =
            ["Path", "Action", "Version", "Name", "Entity", "Accessor", "Count", "First", "Last"];
        let text = table("No access was recorded.", header, &joined.data.entries, |it| {
            [
                it.path.clone(),
                name(it.action),
                number(it.version),
                it.display_name.clone(),
                entity_name(it).to_owned(),
                it.accessor.clone(),
                number(it.span.count),
                it.span.first_time.clone(),
                it.span.last_time.clone(),
            ]
        });
        Ok(show(format, &joined, text))
    }
}

/// Returns the entity's name or, if that is generated, the name of its user or role.
fn entity_name(entry: &Entry) -> &str {
    let is_generated = entry.entity_name.starts_with("entity_");
    if is_generated && !entry.login_name.is_empty() {
        &entry.login_name
    } else {
        &entry.entity_name
    }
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
        let call = |limit, after| {
            let query = LastUseQuery { path: Some(self.path.clone()), limit, after };
            history::LAST_USE.call(&[], &query)
        };
        let joined = read(context, self.limit, call).await?;
        let text =
            table("No use was recorded.", ["Path", "Last use"], &joined.data.entries, |it| {
                [it.path.clone(), it.last_time.clone()]
            });
        Ok(show(format, &joined, text))
    }
}

/// Reads up to `limit` entries. `call` builds the request for a page size and a cursor.
async fn read<T: Paged>(
    context: &Context,
    limit: u64,
    call: impl Fn(Option<Integer>, Option<String>) -> Call<T>,
) -> Result<Typed<T>, Failure> {
    let api = &context.api().await?;
    let fetch = |after: Option<String>| {
        let call = call(Some(Integer(limit.min(PAGE_ROWS_MAX))), after);
        async move { api.send("reading the access history", &call).await }
    };
    pages::follow(fetch(None).await?, limit, |after| fetch(Some(after))).await
}

/// Renders a table with the `cells` of each row, or `empty` if there are no rows.
pub(super) fn table<T, const N: usize>(
    empty: &str,
    header: [&str; N],
    rows: &[T],
    cells: impl Fn(&T) -> [String; N],
) -> String {
    table_or(empty, &header, &Vec::from_iter(rows.iter().map(|row| Vec::from(cells(row)))))
}

/// Returns the name that a status, type or reason has in the API.
pub(super) fn name(variant: impl Serialize) -> String {
    plain(&json!(variant))
}

/// Formats a version or a count for a table, in which 0 is an empty cell.
pub(super) fn number(number: u64) -> String {
    if number == 0 { String::new() } else { number.to_string() }
}

/// The response as a document, or `text` followed by the time that it covers.
pub(super) fn show(format: Format, joined: &Typed<impl Paged>, text: String) -> Output {
    if !format.is_table() {
        let mut data = pages::document(joined);
        data.insert("warnings".into(), joined.response.warnings.clone().into());
        return Output::document(format, &data.into());
    }
    let (window, mut lines) = (joined.data.window().cloned().unwrap_or_default(), vec![text]);
    let times = format!("{} to {}", window.from, window.to);
    lines.push(match (window.recording, window.complete) {
        (false, _) => "The history is turned off; see sys/config/access-history.".to_owned(),
        (true, true) => format!("Covers {times}, without gaps."),
        (true, false) => format!("Covers {times}. Incomplete: check the audit log."),
    });
    for gap in window.gaps {
        let cause = format!("{} {}", gap.node, name(gap.reason));
        lines.push(format!("Gap from {} to {}: {}", gap.from, gap.to, cause.trim()));
    }
    if joined.data.is_truncated() {
        lines.push("There are more entries; raise -limit.".to_owned());
    }
    Output::new(lines.join("\n") + "\n").with_notes(&joined.response.warning_text())
}
