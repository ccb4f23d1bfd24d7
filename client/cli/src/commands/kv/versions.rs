//! `conclave kv undelete` and `conclave kv destroy`.

use clap::Args;
use serde_json::json;

use super::location::Location;
use crate::{Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Undelete {
    #[command(flatten)]
    selection: Selection,
}

#[derive(Debug, Args)]
pub(crate) struct Destroy {
    #[command(flatten)]
    selection: Selection,
}

#[derive(Debug, Args)]
struct Selection {
    #[command(flatten)]
    location: Location,
    /// Comma-separated version numbers
    #[arg(long, value_name = "VERSIONS", value_delimiter = ',', required = true)]
    versions: Vec<u64>,
}

impl Undelete {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        self.selection.write(context, "undelete").await
    }
}

impl Destroy {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        self.selection.write(context, "destroy").await
    }
}

impl Selection {
    async fn write(&self, context: &Context, kind: &str) -> Result<Output, Failure> {
        let format = context.format()?;
        self.location.check_name()?;
        let api = context.api().await?;
        let path = self.location.secret(&api).await?.versioned(kind)?;
        let body = json!({ "versions": self.versions });
        let response = api.write(&format!("writing data to {path}"), &path, &body).await?;
        Ok(Output::written(format, &path).with_notes(&response.warning_text()))
    }
}
