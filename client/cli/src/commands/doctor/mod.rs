//! `conclave doctor`.

mod dismiss;
mod probe;
mod text;

use std::time::Duration;

use clap::{Args, Subcommand};
use conclave_routes::problems::{LIST, Problems, Severity};
use conclave_sdk::ErrorCode;
use serde_json::{Value, json};

use super::monitor::sleep;
use crate::api::Typed;
use crate::{Context, Failure, Output, exit};
use probe::Probe;
pub(super) use text::status_row;

#[derive(Debug, Args)]
pub(crate) struct Doctor {
    /// Also show the dismissed problems
    #[arg(long)]
    dismissed: bool,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Hide a problem for a time
    #[command(after_help = "Example:
  conclave doctor dismiss node_sealed -node=node-3 -ttl=2h -reason=\"replacing its disk\"")]
    Dismiss(dismiss::Dismiss),
    /// List a dismissed problem again
    #[command(after_help = "Example:\n  conclave doctor undismiss node_sealed")]
    Undismiss(dismiss::Selection),
}

impl Doctor {
    pub(crate) async fn run(self, context: &Context) -> Result<Output, Failure> {
        match self.command {
            Some(_) if self.dismissed => {
                Err(Failure::local("-dismissed applies only to the list".into()))
            }
            Some(Command::Dismiss(dismiss)) => dismiss.run(context).await,
            Some(Command::Undismiss(selection)) => selection.undismiss(context).await,
            None => {
                let format = context.format()?;
                let (list, document) = Box::pin(collect(context)).await?;
                let shown = match format.is_table() {
                    true => Output::new(text::render(&list, self.dismissed)),
                    false => Output::document(format, &document),
                };
                Ok(shown.with_code(exit_code(&list)))
            }
        }
    }
}

/// The cluster's list and its JSON. If the cluster cannot serve it, the nodes' health replaces it.
async fn collect(context: &Context) -> Result<(Problems, Value), Failure> {
    let mut probes = Vec::new();
    let mut nodes = context.probes().await?.into_iter().filter(|_| context.sends_requests());
    while let Some((address, client)) = nodes.next().filter(|_| !probes.iter().any(Probe::is_ready))
    {
        probes.push(Probe::run(address, &client).await);
    }
    let reason = match probe::obstacle(&probes) {
        Some(obstacle) => obstacle,
        None => {
            let (api, call) = (context.api().await?, LIST.call(&[], &()));
            let response = tokio::select! {
                response = api.send("", &call) => response,
                () = sleep(UNREADY_WAIT_MAX), if !probes.iter().any(Probe::is_ready) => {
                    Err(Failure::Server("no node is ready, and none has sent the list".into()))
                }
            };
            match response {
                Ok(Typed { data, response }) => return Ok((data, response.data)),
                Err(failure) if failure.exit_code() != exit::SERVER_ERROR => return Err(failure),
                Err(failure) => explain(&failure),
            }
        }
    };
    let list = probe::problems(&probes, reason);
    let document = json!(list);
    Ok((list, document))
}

/// Why the request for the list has failed, and what to do about it.
fn explain(failure: &Failure) -> String {
    match (failure.code(), failure.hint()) {
        (Some(ErrorCode::NotFound), _) if failure.reason().is_some() => {
            "the server is of an older release, which has no list of problems; upgrade it".into()
        }
        (Some(ErrorCode::PermissionDenied), Some(hint)) => {
            format!("{failure}: the list needs `read` on {}; {hint}", LIST.pattern)
        }
        _ => failure.to_string(),
    }
}

/// A known critical problem outweighs a check that could not run, which outweighs lesser problems.
fn exit_code(list: &Problems) -> exit::Code {
    if list.problems.iter().any(|problem| problem.severity == Severity::Critical) {
        EXIT_CRITICAL
    } else if !list.unchecked.is_empty() {
        exit::SERVER_ERROR
    } else if !list.problems.is_empty() {
        EXIT_WARNING
    } else {
        exit::SUCCESS
    }
}

/// A node without a quorum responds after two election timeouts. Retries would only repeat that.
const UNREADY_WAIT_MAX: Duration = Duration::from_secs(15);
const EXIT_WARNING: exit::Code = 3;
const EXIT_CRITICAL: exit::Code = 4;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden;

    fn list() -> Problems {
        let problem = |id: &str, severity: &str, more: Value| {
            let mut problem = json!({
                "id": id, "severity": severity, "detail": "what is wrong", "effect": "The effect.",
                "since": "2027-01-05T03:00:00Z", "remedy": {"text": "Do this."},
            });
            problem.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            problem
        };
        let remedy = json!({"text": "Run this.", "command": "conclave operator unseal"});
        let hostile = json!({"subject": "a\u{1b}[2J", "namespace": "team/", "detail": "one\ntwo"});
        let dismissal = json!({"until": "2027-01-12T03:00:00Z", "reason": "known", "by": "ada"});
        let list = json!({
            "problems": [
                problem("first", "critical", json!({"node": "n2", "remedy": remedy})),
                problem("second", "warning", hostile),
                problem("third", "of a later release", json!({})),
            ],
            "dismissed": [problem("fourth", "setup", json!({"dismissal": dismissal}))],
            "unchecked": [{"check": "the node's own checks", "node": "n3", "reason": "no response"}],
            "ready_for_secrets": false,
        });
        serde_json::from_value(list).unwrap()
    }

    #[test]
    fn the_list_matches_the_golden_output() {
        golden("output/doctor.txt", &text::render(&list(), true));
        assert!(!text::render(&list(), false).contains("fourth"));
        let healthy = Problems { ready_for_secrets: Some(true), ..Problems::default() };
        let expected = "No problems found.\nThe cluster is ready for real secrets.\n";
        assert_eq!(text::render(&healthy, false), expected);
    }

    #[test]
    fn the_status_never_claims_more_than_was_checked() {
        let mut list = list();
        let row =
            |list: &Problems| status_row(list.counts()).replace("; run `conclave doctor`", "!");
        list.problems.pop();
        assert_eq!(row(&list), "2 or more (1 critical, 1 warning)!");
        let unchecked = std::mem::take(&mut list.unchecked);
        assert_eq!(row(&list), "2 (1 critical, 1 warning)!");
        assert_eq!(row(&Problems { unchecked, ..Problems::default() }), "unknown!");
        assert_eq!(row(&Problems::default()), "0");
    }

    #[test]
    fn the_exit_code_is_that_of_the_worst_result() {
        let mut list = list();
        assert_eq!(exit_code(&list), 4);
        list.problems.remove(0);
        assert_eq!(exit_code(&list), 2);
        list.unchecked.clear();
        assert_eq!(exit_code(&list), 3);
        list.problems.clear();
        assert_eq!(exit_code(&list), 0, "a dismissed problem does not count");
    }
}
