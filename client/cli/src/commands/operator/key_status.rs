//! `conclave operator key-status`.

use std::collections::BTreeMap;

use clap::Args;
use conclave_sdk::Operation;

use crate::{Api, Context, Failure, Format, Output, Response, Style, output};

#[derive(Debug, Args)]
pub(crate) struct KeyStatus {}

impl KeyStatus {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let status = read(&context.api().await?).await?;
        Ok(render(&status, format, context.style))
    }
}

pub(super) async fn read(api: &Api) -> Result<Response, Failure> {
    let query = BTreeMap::new();
    api.call("reading key status", Operation::Read, "sys/key-status", &query, None).await
}

pub(super) fn render(status: &Response, format: Format, style: Style) -> Output {
    if !format.is_table() {
        return Output::document(format, &status.data);
    }
    let text = |name: &str| status.data.get(name).map(output::plain).unwrap_or_default();
    let installed = match text("install_time").parse::<jiff::Timestamp>() {
        Ok(time) if style != Style::Conclave => time.strftime("%d %b %y %H:%M UTC").to_string(),
        _ => text("install_time"),
    };
    let rows = [
        ("Key Term", text("term")),
        ("Install Time", installed),
        ("Encryption Count", text("encryptions")),
    ];
    Output::new(output::columns(&rows.map(|(title, value)| vec![title.to_owned(), value])))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden;
    use serde_json::json;

    #[test]
    fn the_key_matches_the_golden_output() {
        let data = json!({"term": 2, "install_time": "2026-11-25T00:00:00Z", "encryptions": 7});
        let status = Response { data, ..Response::default() };
        golden("output/key-status.txt", &render(&status, Format::Table, Style::Conclave).text);
    }
}
