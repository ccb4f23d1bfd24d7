//! `conclave operator step-down`.

use clap::Args;

use crate::{Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct StepDown {}

impl StepDown {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.message_format()?;
        context.client().await?.operator().step_down().await?;
        Ok(Output::success(format, "The leader has stepped down."))
    }
}
