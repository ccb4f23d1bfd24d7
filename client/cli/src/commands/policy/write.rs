//! `conclave policy write`.

use std::path::PathBuf;

use clap::Args;
use serde_json::json;

use super::arguments::{clean_name, read_text};
use crate::{Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Write {
    /// Name of the policy
    #[arg(value_name = "NAME")]
    name: String,
    /// Policy file, or - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

impl Write {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.message_format()?;
        let name = clean_name(&self.name)?;
        let body = json!({ "policy": read_text(&self.file)? });
        let path = format!("sys/policies/acl/{name}");
        let response = context.api().await?.write("uploading policy", &path, &body).await?;
        let done = Output::message(format, &format!("Success! Uploaded policy: {name}"));
        Ok(done.with_notes(&response.warning_text()))
    }
}
