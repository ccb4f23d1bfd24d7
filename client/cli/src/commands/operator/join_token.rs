//! `conclave operator join-token`.

use clap::Args;
use clap::builder::BoolishValueParser;
use serde_json::json;

use crate::{Context, Failure, Format, Output};

#[derive(Debug, Args)]
pub(crate) struct JoinToken {
    /// TTL in seconds, at most 600
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    ttl: u64,
    /// Admit only a tiebreaker; `false` lets a node hold keys, whatever its name
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    tiebreaker: Option<bool>,
}

impl JoinToken {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        context.refuse_wrapping()?;
        let ttl_ms = self.ttl.saturating_mul(1000);
        let operator = context.client().await?.operator();
        let created = match self.tiebreaker {
            Some(tiebreaker) => operator.create_join_token_with_role(ttl_ms, tiebreaker).await?,
            None => operator.create_join_token(ttl_ms).await?,
        };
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
