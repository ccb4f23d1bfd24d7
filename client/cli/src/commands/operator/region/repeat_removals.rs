//! `conclave operator region lost-writes repeat`.

use std::collections::BTreeSet;
use std::time::Duration;

use conclave_routes::fields::Integer;
use conclave_routes::lost_writes::{READ, REPEAT, RepeatRequest, ReportRequest, Status};
use serde_json::json;

use super::lost_writes::{paragraph, read_page, read_report};
use crate::api::Api;
use crate::commands::monitor::sleep;
use crate::{Failure, Format, Output};

/// Queues the selected removals, waits until the leader has applied them, and shows the findings that
/// they have added.
pub(super) async fn run(
    api: &Api,
    paths: &[String],
    except: &[String],
    format: Format,
) -> Result<Output, Failure> {
    let before = BTreeSet::from_iter(
        read_report(api).await?.findings.into_iter().map(|it| (it.id, it.epoch)),
    );
    let mut request =
        RepeatRequest { paths: Some(paths.to_vec()), except: Some(except.to_vec()), after: None };
    let mut queued = 0;
    loop {
        let page = api.send("repeating removals", &REPEAT.call(&[], &request)).await?.data;
        (queued, request.after) = (queued + page.queued, page.next);
        if request.after.is_none() {
            break;
        }
    }
    wait(api).await?;
    let mut findings = read_report(api).await.map_err(unconfirmed)?.findings;
    findings.retain(|it| !before.contains(&(it.id.clone(), it.epoch)));
    if !format.is_table() {
        return Ok(Output::document(format, &json!({"queued": queued, "findings": findings})));
    }
    let mut parts = Vec::from_iter(findings.iter().map(paragraph));
    parts.push(
        match findings.iter().filter(|it| it.status == Some(Status::NeedsOperator)).count() {
            _ if queued == 0 => "No undone removal is left to repeat.\n".to_owned(),
            0 => format!("Success! Removals repeated: {queued}\n"),
            open => format!("Removals processed: {queued}. Findings that need you: {open}\n"),
        },
    );
    Ok(Output::new(parts.join("\n")))
}

/// Waits until the repair has no rows left, for as long as it makes progress.
async fn wait(api: &Api) -> Result<(), Failure> {
    let first = ReportRequest { after: None, limit: Some(Integer(1)) };
    let (mut left, mut idle_polls) = (u64::MAX, 0);
    while idle_polls < IDLE_POLLS_MAX {
        let queued = read_page(api, READ.call(&[], &first)).await.map_err(unconfirmed)?.queued;
        if queued == 0 {
            return Ok(());
        }
        (left, idle_polls) = (queued, if queued < left { 0 } else { idle_polls + 1 });
        sleep(POLL).await;
    }
    Err(Failure::Server(format!(
        "the removals are queued, but {left} repairs have not finished; see `conclave operator \
         region lost-writes`"
    )))
}

/// Explains an error after the removals were queued. One of them may have revoked the caller's token.
fn unconfirmed(failure: Failure) -> Failure {
    Failure::Server(format!(
        "the removals are queued, but the report cannot be read; they may include your own access: \
         {failure}"
    ))
}

const POLL: Duration = Duration::from_millis(200);
const IDLE_POLLS_MAX: u32 = 100;
