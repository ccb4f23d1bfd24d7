//! `conclave operator pause` and `resume`.

use clap::Args;

use crate::{Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Pause {}

#[derive(Debug, Args)]
pub(crate) struct Resume {}

impl Pause {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.message_format()?;
        context.client().await?.operator().pause().await?;
        Ok(Output::success(format, "Revocations, rotations and scheduled backups are paused."))
    }
}

impl Resume {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.message_format()?;
        context.client().await?.operator().resume().await?;
        Ok(Output::success(format, "Revocations, rotations and scheduled backups have resumed."))
    }
}
