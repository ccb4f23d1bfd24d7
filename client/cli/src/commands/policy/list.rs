//! `conclave policy list`.

use clap::Args;
use serde_json::Value;

use crate::{Context, Failure, Format, Output, Response, output};

#[derive(Debug, Args)]
pub(crate) struct List {}

impl List {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let response = context.api().await?.list("sys/policies/acl").await;
        let response = response.map_err(|failure| failure.during("listing policies"))?;
        Ok(render(&response.unwrap_or_default(), format))
    }
}

/// The table format is one name per line, without a header.
fn render(response: &Response, format: Format) -> Output {
    let names = response.keys().cloned().unwrap_or_default();
    if !format.is_table() {
        return Output::document(format, &Value::Array(names));
    }
    Output::new(names.iter().map(|name| output::plain(name) + "\n").collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn each_name_is_on_its_own_line() {
        let response =
            Response { data: json!({"keys": ["default", "root"]}), ..Response::default() };
        assert_eq!(render(&response, Format::Table).text, "default\nroot\n");
        assert_eq!(render(&response, Format::Raw).text, "[\"default\",\"root\"]\n");
        assert_eq!(render(&Response::default(), Format::Raw).text, "[]\n");
    }
}
