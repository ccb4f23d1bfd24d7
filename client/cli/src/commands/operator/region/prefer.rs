//! `conclave operator region prefer`.

use clap::Args;
use serde_json::json;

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
            api.delete("removing the preferred region", PATH).await?;
            return Ok(Output::success(format, "The leader may be in any region."));
        };
        api.write("setting the preferred region", PATH, &json!({"region": region})).await?;
        Ok(Output::success(format, &format!("Autopilot keeps the leader in {region}.")))
    }
}

const PATH: &str = "sys/storage/raft/region/prefer";
