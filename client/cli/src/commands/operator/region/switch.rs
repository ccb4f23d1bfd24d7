//! `conclave operator region switch`. The cluster does the work, so the command may be interrupted.

use std::time::Duration;

use clap::Args;
use conclave_routes::fields::Boolean;
use conclave_routes::status::{CANCEL_SWITCH, ClusterState, SWITCH, SwitchRequest};
use conclave_sdk::ErrorCode;

use crate::api::Api;
use crate::commands::monitor::sleep;
use crate::commands::operator::autopilot::read_state;
use crate::{Context, Failure, Output, output, terminal};

#[derive(Debug, Args)]
pub(crate) struct Switch {
    /// Region whose members become the voters
    #[arg(required_unless_present = "cancel")]
    region: Option<String>,
    /// Proceed even if the cluster would tolerate fewer failures afterwards
    #[arg(long)]
    force: bool,
    /// Return once the switchover has started
    #[arg(long)]
    detach: bool,
    /// Stop the switchover in progress where it is
    #[arg(long, conflicts_with_all = ["region", "force", "detach"])]
    cancel: bool,
}

impl Switch {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, api) = (context.message_format()?, context.api().await?);
        let Some(region) = &self.region else {
            api.send("cancelling the switchover", &CANCEL_SWITCH.call(&[], &())).await?;
            return Ok(Output::success(format, "No switchover is in progress now."));
        };
        let request = SwitchRequest { region: region.clone(), force: Some(Boolean(self.force)) };
        let started =
            api.send("starting the switchover", &SWITCH.call(&[], &request)).await?.response;
        started.warnings.iter().for_each(|warning| terminal::warn(&output::printable(warning)));
        if self.detach {
            return Ok(Output::success(format, &format!("The voters are moving to {region}.")));
        }
        let mut state = ClusterState::default();
        let outcome = tokio::select! {
            outcome = follow(&api, &mut state) => outcome.map_err(|failure| failure.to_string()),
            () = sleep(WAIT_MAX) => Err("it has not finished yet".to_owned()),
        };
        outcome.map_err(|cause| unfinished(&cause, &state))?;
        if state.voter_region != *region {
            return Err(Failure::Server("the switchover was cancelled or replaced".to_owned()));
        }
        let voters = state.voters.join(", ");
        Ok(Output::success(format, &format!("The voters are in {region}: {voters}.")))
    }
}

/// Updates `state` until no switchover is in progress. Outlasts elections and restarts.
async fn follow(api: &Api, state: &mut ClusterState) -> Result<(), Failure> {
    loop {
        sleep(POLL).await;
        match read_state(api).await {
            Ok(latest) => *state = latest,
            Err(failure) if failure.code() == Some(ErrorCode::PermissionDenied) => {
                return Err(failure);
            }
            Err(_) => continue,
        }
        if state.switchover.is_none() {
            return Ok(());
        }
    }
}

fn unfinished(cause: &str, state: &ClusterState) -> Failure {
    let waiting = state.switchover.as_ref().map(|it| it.waiting_for.join(", ")).unwrap_or_default();
    let cause =
        if waiting.is_empty() { cause.to_owned() } else { format!("it waits for {waiting}") };
    Failure::Server(format!(
        "the switchover continues in the background ({cause}); see `conclave operator region status`"
    ))
}

const POLL: Duration = Duration::from_millis(250);
const WAIT_MAX: Duration = Duration::from_secs(120);
