//! `conclave txn`.

use clap::Args;
use serde_json::Value;

use crate::{Context, Failure, Output, input, output, values};

#[derive(Debug, Args)]
pub(crate) struct Txn {
    /// JSON file with a list of operations, or - for standard input
    #[arg(value_name = "FILE")]
    file: String,
    /// Show the results without committing
    #[arg(long)]
    dry_run: bool,
}

impl Txn {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, body) = (context.format()?, self.body()?);
        let api = context.wrapping_api().await?;
        let response = api.write("running the transaction", "sys/txn", &body).await?;
        let Some(results) = response.data["results"].as_array().filter(|_| format.is_table())
        else {
            return response.show(format, None);
        };
        let row = |(index, result): (usize, &Value)| {
            let operation = &body["operations"][index];
            let cells = [&operation["op"], &operation["path"], &result["version"], &result["data"]];
            cells
                .map(|cell| if cell.is_null() { String::new() } else { output::plain(cell) })
                .into()
        };
        let rows: Vec<_> = results.iter().enumerate().map(row).collect();
        let table = Output::new(output::table(&["Operation", "Path", "Version", "Data"], &rows));
        let table = table.with_notes(&response.warning_text());
        let is_dry_run = response.data["dry_run"] == true;
        Ok(if is_dry_run { table.with_notes("Dry run: nothing was committed.\n") } else { table })
    }

    /// The file holds the list of operations, or the whole request.
    fn body(&self) -> Result<Value, Failure> {
        let (source, text) = match self.file.strip_prefix('@').unwrap_or(&self.file) {
            "-" => ("standard input", input::all(std::io::stdin())),
            file => (file, input::file(file)),
        };
        let mut text =
            text.map_err(|error| Failure::local(format!("cannot read {source}: {error}")))?;
        if text.trim_start().starts_with('[') {
            text = format!(r#"{{"operations":{text}}}"#);
        }
        let mut body = values::object_from(&text, source)?;
        if self.dry_run {
            body.insert("dry_run".into(), true.into());
        }
        Ok(body.into())
    }
}
