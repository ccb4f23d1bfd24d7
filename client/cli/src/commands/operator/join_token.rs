//! `conclave operator join-token`.

use clap::Args;
use serde_json::json;

use crate::{Context, Failure, Format, Output};

#[derive(Debug, Args)]
pub(crate) struct JoinToken {
    /// TTL in seconds, at most 600
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    ttl: u64,
}

impl JoinToken {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        context.refuse_wrapping()?;
        let ttl_ms = self.ttl.saturating_mul(1000);
        let created = context.client().await?.operator().create_join_token(ttl_ms).await?;
        Ok(match format {
            // Only the token, so that a script can capture it.
            Format::Table => Output::new(format!("{}\n", created.token)),
            format => {
                let document = json!({ "token": created.token, "ttl_ms": created.ttl_ms });
                Output::document(format, &document)
            }
        })
    }
}
