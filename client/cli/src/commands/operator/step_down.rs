//! `conclave operator step-down`.

use std::time::Duration;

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
        let message = if context.style == Style::Conclave {
            "The leader has stepped down.".to_owned()
        } else {
            format!("Stepped down: {}", context.node_address()?)
        };
        #[expect(clippy::disallowed_methods, reason = "the CLI runs on the real clock")]
        let warning = tokio::time::timeout(WARNING_WAIT_MAX, unknown_calls_warning(context)).await;
        Ok(Output::success(format, &message).with_notes(warning.ok().flatten().unwrap_or_default()))
    }
}

/// `None` if no call has an unknown outcome, or the token may not list them.
async fn unknown_calls_warning(context: &Context) -> Option<&'static str> {
    let query = [("include_child_namespaces".into(), "true".into())].into();
    let api = context.api().await.ok()?;
    let listing = api.read("sys/leases/unknown", &query).await.ok()??;
    listing.data["calls"].get(0).map(|_| WARNING)
}

const WARNING: &str = "WARNING! Some calls to plugins have an unknown outcome. Run \
                       `conclave lease unknown -include-child-namespaces`.\n";
const WARNING_WAIT_MAX: Duration = Duration::from_secs(5);
