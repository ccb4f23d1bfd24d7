//! `conclave kv enable-versioning`.

use clap::Args;
use serde_json::json;

use crate::{Context, Failure, Output, path};

#[derive(Debug, Args)]
pub(crate) struct EnableVersioning {
    /// Mount path
    #[arg(value_name = "MOUNT")]
    mount: String,
}

impl EnableVersioning {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let mount = path::clean(&self.mount)?;
        let action = format!("tuning secrets engine {mount}/");
        let body = json!({ "options": { "version": "2" } });
        let api = context.api().await?;
        api.write(&action, &format!("sys/mounts/{mount}/tune"), &body).await?;
        Ok(Output::message(format, &format!("Success! Tuned the secrets engine at: {mount}/")))
    }
}
