//! `conclave operator region prefer`.

use clap::Args;
use conclave_routes::status::{PREFER, PREFER_NONE, PreferRequest};

use crate::{Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Prefer {
    /// Region in which the leader should be
    #[arg(required_unless_present = "none")]
    region: Option<String>,
    /// Remove the preference
    #[arg(long, conflicts_with = "region")]
    none: bool,
}

impl Prefer {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, api) = (context.message_format()?, context.api().await?);
        let Some(region) = &self.region else {
            api.send("removing the preferred region", &PREFER_NONE.call(&[], &())).await?;
            return Ok(Output::success(format, "The leader may be in any region."));
        };
        let call = PREFER.call(&[], &PreferRequest { region: region.clone() });
        api.send("setting the preferred region", &call).await?;
        Ok(Output::success(format, &format!("Autopilot keeps the leader in {region}.")))
    }
}
