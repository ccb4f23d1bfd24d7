//! `conclave lease failing`.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::{Value, json};

use crate::{Context, Failure, Output, duration, output};

#[derive(Debug, Args)]
pub(crate) struct Failing {
    /// Include the leases of child namespaces; those of deleted ones are always included
    #[arg(long)]
    include_child_namespaces: bool,
    /// Also show each lease's ID and next attempt
    #[arg(long)]
    detailed: bool,
}

impl Failing {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, api) = (context.format()?, context.api().await?);
        let mut query = BTreeMap::from([("limit".to_owned(), PAGE_LEASES.to_string())]);
        if self.include_child_namespaces {
            query.insert("include_child_namespaces".into(), "true".into());
        }
        let mut leases = Vec::new();
        let warnings = loop {
            let page = api.read("sys/leases/failing", &query).await?;
            let page = page.ok_or_else(|| Failure::local(UNSUPPORTED.into()))?;
            leases.extend(page.data["leases"].as_array().cloned().unwrap_or_default());
            match page.data["next"].as_str() {
                Some(next) => query.insert("after".into(), next.into()),
                None => break page.warning_text(),
            };
        };
        let output = match leases.is_empty() {
            _ if !format.is_table() => Output::document(format, &json!(leases)),
            true => Output::message(format, "No revocations are pending."),
            false => Output::new(table(&leases, context.is_detailed(self.detailed))),
        };
        Ok(output.with_notes(&warnings))
    }
}

/// One row for each lease of a response.
pub(super) fn table(leases: &[Value], detailed: bool) -> String {
    let mut titles = vec!["Mount", "Accessor", "Connection", "Credential", "Age", "Attempts"];
    titles.extend(if detailed { &["Lease ID", "Next Attempt"][..] } else { &[] });
    titles.push("Last Error");
    let row = |lease: &Value| {
        let text = |field: &str| lease[field].as_str().unwrap_or_default().to_owned();
        let state = match () {
            () if lease["namespace_deleted"] == true => " (deleted)",
            () if lease["mount_disabled"] == true => " (disabled)",
            () => "",
        };
        let mut row = vec![
            [&text("namespace"), &text("mount"), state].concat(),
            text("mount_accessor"),
            text("connection"),
            text("credential"),
            duration::format(lease["age"].as_u64().unwrap_or_default()),
            lease["attempts"].to_string(),
        ];
        if detailed {
            row.extend([text("lease_id"), text("next_attempt")]);
        }
        let is_new = lease["attempts"] == 0 && text("error").is_empty();
        row.push(if is_new { "(not attempted yet)".into() } else { text("error") });
        row
    };
    output::table(&titles, &leases.iter().map(row).collect::<Vec<_>>())
}

const PAGE_LEASES: usize = 2000;

const UNSUPPORTED: &str = "the server has no sys/leases/failing here; check the namespace, or \
                           upgrade the server";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_names_the_credential_and_what_became_of_its_mount() {
        let lease = json!({
            "namespace": "team/", "namespace_deleted": true, "mount": "db/",
            "mount_accessor": "database_1", "connection": "orders", "credential": "v-app-1",
            "age": 305, "attempts": 7, "error": "connection refused",
        });
        let table = table(&[lease], false);
        let row: Vec<_> = table.lines().last().unwrap().split_whitespace().collect();
        assert_eq!(
            row.join(" "),
            "team/db/ (deleted) database_1 orders v-app-1 5m5s 7 connection refused"
        );
    }
}
