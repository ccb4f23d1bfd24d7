//! `conclave audit list`.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::{Map, Value};

use crate::{Context, Failure, Format, Output, exit, output};

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Show detailed information
    #[arg(long)]
    detailed: bool,
}

impl List {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let response = context.api().await?.read("sys/audit", &BTreeMap::new()).await;
        let response = response.map_err(|failure| failure.during("listing audits"))?;
        let response = response.unwrap_or_default();
        let devices = response.object().cloned().unwrap_or_default();
        Ok(render(&devices, context.is_detailed(self.detailed), format))
    }
}

/// An empty table exits with 2, because requests are then not audited.
fn render(devices: &Map<String, Value>, detailed: bool, format: Format) -> Output {
    if !format.is_table() {
        return Output::document(format, &Value::Object(devices.clone()));
    }
    if devices.is_empty() {
        let message = "No audit devices are enabled.\n".to_owned();
        return Output::new(message).with_code(exit::SERVER_ERROR);
    }
    let text = |device: &Value, key: &str| device.get(key).map(output::plain).unwrap_or_default();
    let row = |(path, device): (&String, &Value)| {
        let mut row = vec![path.clone(), text(device, "type"), text(device, "description")];
        if detailed {
            let local = device.get("local").is_some_and(|local| *local == true);
            row.push(if local { "local" } else { "replicated" }.to_owned());
            row.push(device.get("options").map(options).unwrap_or_default());
        }
        row
    };
    let rows: Vec<Vec<String>> = devices.iter().map(row).collect();
    let titles = ["Path", "Type", "Description", "Replication", "Options"];
    let shown = if detailed { &titles[..] } else { &titles[..3] };
    Output::new(output::table(shown, &rows))
}

/// Formats the options as space-separated `key=value` pairs.
fn options(options: &Value) -> String {
    let object = options.as_object().cloned().unwrap_or_default();
    let pairs = object.iter().map(|(key, value)| format!("{key}={}", output::plain(value)));
    pairs.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden;
    use serde_json::json;

    #[test]
    fn devices_match_the_golden_output() {
        let devices = json!({
            "file/": {"type": "file", "description": "", "local": false, "path": "file/",
                "options": {"file_path": "/a", "mode": "0600"}},
        });
        let devices = devices.as_object().expect("an object");
        let shown = |detailed| render(devices, detailed, Format::Table);
        golden("output/audit-list.txt", &shown(false).text);
        golden("output/audit-list-detailed.txt", &shown(true).text);
        assert_eq!(shown(false).code, exit::SUCCESS);
        assert_eq!(render(&Map::new(), false, Format::Table).code, exit::SERVER_ERROR);
        assert_eq!(render(&Map::new(), false, Format::Json).text, "{}\n");
    }
}
