//! `conclave project keys` and `promote`.

use std::collections::BTreeSet;
use std::io::{Write, stderr};

use clap::Args;
use serde_json::{Value, json};

use super::{Name, items, report};
use crate::commands::confirmation::Confirmation;
use crate::{Api, Context, Failure, Output, output};

/// A row for each key, and a column for each environment.
pub(super) fn table(data: &Value) -> String {
    let (mut header, mut columns) = (vec!["Key"], Vec::new());
    for environment in items(&data["environments"]) {
        let keys: BTreeSet<_> = items(&environment["keys"]).filter_map(Value::as_str).collect();
        let absent = match environment["access"] == "none" {
            true => "no access",
            false if environment["deleted"] == true => "DELETED",
            false => "MISSING",
        };
        header.push(environment["name"].as_str().unwrap_or_default());
        columns.push((keys, absent));
    }
    let all: BTreeSet<&str> = columns.iter().flat_map(|(keys, _)| keys).copied().collect();
    if all.is_empty() {
        return "The environments that you can read have no keys.\n".into();
    }
    let row = |key: &str| {
        let cells =
            columns.iter().map(|(keys, absent)| if keys.contains(key) { "set" } else { *absent });
        Vec::from_iter([key.to_owned()].into_iter().chain(cells.map(String::from)))
    };
    output::table(&header, &Vec::from_iter(all.into_iter().map(row)))
}

#[derive(Debug, Args)]
pub(crate) struct Promote {
    #[command(flatten)]
    name: Name,
    /// Environment to copy from
    #[arg(long, value_name = "ENVIRONMENT")]
    from: String,
    /// Environment to copy to
    #[arg(long, value_name = "ENVIRONMENT")]
    to: String,
    /// Show the preview, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Fail unless the source still has this version, from an earlier preview
    #[arg(long, value_name = "VERSION")]
    from_version: Option<u64>,
    /// Fail unless the target still has this version, from an earlier preview
    #[arg(long, value_name = "VERSION")]
    to_version: Option<u64>,
    #[command(flatten)]
    confirmation: Confirmation,
    /// Keys to copy
    #[arg(value_name = "KEY", required = true)]
    keys: Vec<String>,
}

impl Promote {
    pub(super) async fn run(&self, api: &Api, context: &Context) -> Result<Output, Failure> {
        let Self { from, to, keys, .. } = self;
        let (format, route) = (context.format()?, self.name.route("/promote")?);
        let action = format!("promoting from {from} to {to}");
        let mut body = json!({
            "from": from, "to": to, "keys": keys, "dry_run": true,
            "from_version": self.from_version, "to_version": self.to_version,
        });
        let preview = api.write(&action, &route, &body).await?;
        if self.dry_run || items(&preview.data["changes"]).all(|it| it["change"] == "unchanged") {
            return report(format, &preview, |data| {
                self.preview(data) + "\nNothing was written.\n"
            });
        }
        let _ = writeln!(stderr(), "{}", self.preview(&preview.data));
        self.confirmation.ask(context, &format!("Write these keys to {to}"))?;
        body["dry_run"] = false.into();
        for field in ["from_version", "to_version"] {
            body[field] = preview.data[field].clone();
        }
        let response = api.write(&action, &route, &body).await?;
        report(format, &response, |_| format!("Success! Promoted {} to {to}.\n", keys.join(", ")))
    }

    fn preview(&self, data: &Value) -> String {
        let row = |it: &Value| vec![output::plain(&it["key"]), output::plain(&it["change"])];
        let rows: Vec<_> = items(&data["changes"]).map(row).collect();
        let (Self { from, to, .. }, table) = (self, output::table(&["Key", "Change"], &rows));
        let (source, target) = (&data["from_version"], &data["to_version"]);
        format!("From {from} (version {source}) to {to} (version {target}):\n\n{table}")
    }
}
