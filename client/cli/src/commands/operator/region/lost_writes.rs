//! `conclave operator region lost-writes`.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::Value;

use crate::{Context, Failure, Output, output};

#[derive(Debug, Args)]
pub(crate) struct LostWrites {
    /// Delete the reports
    #[arg(long)]
    clear: bool,
}

impl LostWrites {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, api) = (context.format()?, context.api().await?);
        if self.clear {
            api.delete("deleting the reports", PATH).await?;
            return Ok(Output::success(format, "Deleted the reports of lost writes."));
        }
        let response = api.read(PATH, &BTreeMap::new()).await?;
        let data = response.ok_or_else(|| Failure::no_value(PATH))?.data;
        Ok(if format.is_table() { render(&data) } else { Output::document(format, &data) })
    }
}

fn render(data: &Value) -> Output {
    let (reports, writes) = (items(&data["reports"]), items(&data["writes"]));
    if reports.is_empty() {
        return Output::new("No node has reported since a forced promotion.\n".to_owned());
    }
    let cells = |object: &Value, fields: &[&str]| {
        Vec::from_iter(fields.iter().map(|field| output::plain(&object[*field])))
    };
    let rows = reports.iter().map(|report| cells(report, &["node", "epoch", "entries", "omitted"]));
    let titles = ["Returned Node", "Epoch", "Lost Entries", "Not Listed"];
    let mut text = output::table(&titles, &Vec::from_iter(rows));
    if !writes.is_empty() {
        let rows = writes.iter().map(|write| {
            let path = cells(write, &["namespace", "mount", "key"]).concat();
            [vec![path], cells(write, &["operation", "epoch", "nodes"])].concat()
        });
        text += "\n";
        text += &output::table(&["Path", "Operation", "Epoch", "Nodes"], &Vec::from_iter(rows));
    }
    let warnings = reports.iter().flat_map(|report| {
        let node = output::plain(&report["node"]);
        let line = move |warning| format!("warning: {node}: {}\n", output::plain(warning));
        items(&report["warnings"]).iter().map(line)
    });
    Output::new(text).with_notes(&String::from_iter(warnings))
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

const PATH: &str = "sys/storage/raft/region/lost-writes";
