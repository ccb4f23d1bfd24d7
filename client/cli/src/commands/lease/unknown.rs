//! `conclave lease unknown` and `conclave lease dismiss`.

use clap::Args;
use serde_json::{Value, json};

use crate::{Context, Failure, Output, output};

#[derive(Debug, Args)]
pub(crate) struct Unknown {
    /// Include the calls of child namespaces; those of deleted ones are always included
    #[arg(long)]
    include_child_namespaces: bool,
}

impl Unknown {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, api) = (context.format()?, context.api().await?);
        let query =
            [("include_child_namespaces".into(), self.include_child_namespaces.to_string())];
        let response = api.read("sys/leases/unknown", &query.into()).await?;
        let data = response.ok_or_else(|| Failure::local(UNSUPPORTED.into()))?.data;
        let row = |call: &Value| {
            let text = |field: &str| call[field].as_str().unwrap_or_default().to_owned();
            let mount = text("namespace") + &text("mount");
            vec![text("id"), text("start_time"), mount, text("operation"), text("path")]
        };
        let rows: Vec<_> = data["calls"].as_array().into_iter().flatten().map(row).collect();
        let titles = ["ID", "Started", "Mount", "Operation", "Path"];
        Ok(match rows.is_empty() {
            _ if !format.is_table() => Output::document(format, &data["calls"]),
            true => Output::message(format, "No call has an unknown outcome."),
            false => Output::new(output::table(&titles, &rows)),
        })
    }
}

#[derive(Debug, Args)]
pub(crate) struct Dismiss {
    /// Call IDs, as shown by `conclave lease unknown`
    #[arg(value_name = "ID", required = true)]
    ids: Vec<String>,
}

impl Dismiss {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, api) = (context.format()?, context.api().await?);
        api.write("dismissing calls", "sys/leases/dismiss", &json!({"ids": self.ids})).await?;
        Ok(Output::message(format, "Success! Dismissed the calls."))
    }
}

const UNSUPPORTED: &str =
    "the server has no sys/leases/unknown here; check the namespace, or upgrade the server";
