//! `conclave kv delete`.

use clap::Args;
use serde_json::json;

use super::location::Location;
use crate::{Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Delete {
    #[command(flatten)]
    location: Location,
    /// Comma-separated version numbers [default: the latest]
    #[arg(long, value_name = "VERSIONS", value_delimiter = ',')]
    versions: Vec<u64>,
    /// Accepted for compatibility; suppresses all output
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
}

impl Delete {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        self.location.check_name()?;
        let api = context.api().await?.with_consequences();
        let target = self.location.secret(&api).await?;
        let path = target.path("data");
        let action = format!("deleting {path}");
        let response = if self.versions.is_empty() {
            api.delete(&action, &path).await?
        } else {
            let body = json!({ "versions": self.versions });
            api.write(&action, &target.versioned("delete")?, &body).await?
        };
        let output =
            response.confirm(Output::deleted(format, &path)).unless_field(self.field.as_deref());
        Ok(output.with_notes(&response.warning_text()))
    }
}
