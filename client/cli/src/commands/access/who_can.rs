//! `conclave access who-can`.

use clap::Args;
use serde_json::{Value, json};

use super::grant;
use crate::commands::review::{self, subject_rows};
use crate::{Context, Failure, Output, output};

#[derive(Debug, Args)]
pub(crate) struct WhoCan {
    /// API path or KV secret; a folder ends in /
    #[arg(value_name = "PATH")]
    path: String,
    /// Check only these: read, create, update, patch, delete, list or scan
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    capability: Vec<String>,
    /// List only these: entity, group, role or token
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    kind: Vec<String>,
}

impl WhoCan {
    pub(super) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let body =
            json!({"path": self.path.trim(), "capabilities": self.capability, "kinds": self.kind});
        let table = |data: &Value| review::with_gaps(data, table(data));
        review::run(context, "who-can", body, "subjects", table).await
    }
}

fn table(data: &Value) -> String {
    let header = |rest: &[&'static str]| [&["Kind", "Name"][..], rest].concat();
    let grants = review::table_or(
        if data["complete"] == false { "No access was found." } else { "Nobody has access." },
        &header(&grant::HEADER),
        &subject_rows(data, "grants", grant::cells),
    );
    let rows = subject_rows(data, "escalations", grant::escalation_cells);
    if rows.is_empty() {
        return grants;
    }
    format!(
        "{grants}\nCould grant it to themselves:\n\n{}",
        output::table(&header(&grant::ESCALATION_HEADER), &rows)
    )
}
