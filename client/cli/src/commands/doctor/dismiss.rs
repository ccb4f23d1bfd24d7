//! `conclave doctor dismiss` and `conclave doctor undismiss`.

use clap::Args;
use conclave_routes::fields::DurationMs;
use conclave_routes::problems::{DISMISS, DismissRequest, Problem, UNDISMISS, UndismissRequest};

use super::text;
use crate::{Context, Failure, Output, duration};

#[derive(Debug, Args)]
pub(crate) struct Dismiss {
    #[command(flatten)]
    selection: Selection,
    /// How long to hide it, such as `7d`
    #[arg(long, value_name = "DURATION", value_parser = parse_ttl)]
    ttl: DurationMs,
    /// Why it is acceptable
    #[arg(long, value_name = "TEXT")]
    reason: String,
}

/// The problems that a dismissal covers.
#[derive(Debug, Args)]
pub(crate) struct Selection {
    /// The problem's ID, as `conclave doctor` prints it
    id: String,
    /// Only the problem of this object
    #[arg(long, value_name = "NAME")]
    subject: Option<String>,
    /// Only the problem of this node
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Only the problem of this namespace below the request's, or `/` for the request's own
    #[arg(long, value_name = "PATH")]
    in_namespace: Option<String>,
}

impl Dismiss {
    pub(super) async fn run(self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let Selection { id, subject, node, in_namespace: namespace } = self.selection;
        let action = format!("dismissing {id}");
        let (ttl, reason) = (Some(self.ttl), Some(self.reason));
        let call = DISMISS
            .call(&[], &DismissRequest { id: Some(id), subject, node, namespace, ttl, reason });
        let hidden = context.api().await?.send(&action, &call).await?;
        hidden.show(format, |hidden| {
            let dismissal = hidden.problems.iter().find_map(|problem| problem.dismissal.as_ref());
            let until = dismissal.map(|it| format!(" until {}", it.until)).unwrap_or_default();
            let count = text::count(hidden.problems.len(), "problem");
            format!("Success! Dismissed {count}{until}.\n{}", titles(&hidden.problems))
        })
    }
}

impl Selection {
    pub(super) async fn undismiss(self, context: &Context) -> Result<Output, Failure> {
        let (format, Self { id, subject, node, in_namespace: namespace }) =
            (context.format()?, self);
        let action = format!("ending the dismissal of {id}");
        let call =
            UNDISMISS.call(&[], &UndismissRequest { id: Some(id), subject, node, namespace });
        let listed = context.api().await?.send(&action, &call).await?;
        listed.show(format, |listed| {
            let count = text::count(listed.problems.len(), "problem");
            format!("Success! Listed again: {count}.\n{}", titles(&listed.problems))
        })
    }
}

fn titles(problems: &[Problem]) -> String {
    problems.iter().flat_map(|problem| ["  ".into(), text::title(problem), "\n".into()]).collect()
}

fn parse_ttl(text: &str) -> Result<DurationMs, &'static str> {
    let ttl = duration::parse(text).and_then(|ttl| u64::try_from(ttl.as_millis()).ok());
    ttl.filter(|ms| *ms > 0)
        .map(DurationMs)
        .ok_or("expected a positive duration, such as 12h or 7d")
}
