//! `conclave operator rotate`.

use clap::Args;
use serde_json::json;

use super::key_status;
use crate::{Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Rotate {}

impl Rotate {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let api = context.api().await?;
        api.write("rotating key", "sys/rotate", &json!({})).await?;
        let status = key_status::read(&api).await?;
        let shown = key_status::render(&status, format, context.style);
        if !format.is_table() {
            return Ok(shown);
        }
        Ok(Output::new(format!("Success! Rotated key\n\n{}", shown.text)))
    }
}
