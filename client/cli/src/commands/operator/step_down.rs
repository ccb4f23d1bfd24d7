//! `conclave operator step-down`.

use clap::Args;
use conclave_sdk::Operation;

use crate::{Context, Failure, Output, Style};

#[derive(Debug, Args)]
pub(crate) struct StepDown {}

impl StepDown {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.message_format()?;
        let result = context.client().await?.operator().step_down().await;
        result.map_err(|error| {
            context.failure("stepping down", Operation::Write, "sys/step-down", error)
        })?;
        if context.style != Style::Conclave {
            return Ok(Output::success(
                format,
                &format!("Stepped down: {}", context.node_address()?),
            ));
        }
        Ok(Output::success(format, "The leader has stepped down."))
    }
}
