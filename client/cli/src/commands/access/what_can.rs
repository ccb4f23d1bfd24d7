//! `conclave access what-can`.

use clap::Args;
use serde_json::{Value, json};

use super::grant;
use crate::commands::review::{self, items};
use crate::{Context, Failure, Output, output};

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct WhatCan {
    /// Name, login name or ID of an entity; `conclave people show` adds its logins' policies
    #[arg(long, value_name = "NAME")]
    entity: Option<String>,
    /// Name or ID of a group
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// Path of a role or user, such as auth/userpass/users/ada
    #[arg(long, value_name = "PATH")]
    role: Option<String>,
    /// Accessor of a token
    #[arg(long, value_name = "ACCESSOR")]
    accessor: Option<String>,
}

impl WhatCan {
    pub(super) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let fields = [
            ("entity", &self.entity),
            ("group", &self.group),
            ("role", &self.role),
            ("accessor", &self.accessor),
        ];
        let body = fields
            .into_iter()
            .filter_map(|(name, value)| Some((name, json!(value.as_ref()?))))
            .collect();
        review::run(context, "what-can", body, "grants", table).await
    }
}

fn table(data: &Value) -> String {
    let rows: Vec<_> = items(&data["grants"]).map(grant::cells).collect();
    let grants = review::table_or("No rule applies.", &grant::HEADER, &rows);
    let rows: Vec<_> = items(&data["escalations"]).map(grant::escalation_cells).collect();
    if rows.is_empty() {
        return grants;
    }
    format!(
        "{grants}\nCould grant itself more:\n\n{}",
        output::table(&grant::ESCALATION_HEADER, &rows)
    )
}
