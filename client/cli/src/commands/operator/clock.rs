//! `conclave operator clock`, and the rows that `conclave status` has about the cluster time.

use clap::{Args, Subcommand};
use conclave_routes::clock::{CONFIRM, ClockRequest, SET_BACK};
use conclave_routes::fields::Boolean;
use conclave_routes::status::{self, ClockHold};

use crate::commands::confirmation::Confirmation;
use crate::commands::status::read as read_status;
use crate::{Context, Failure, Output};

#[derive(Debug, Subcommand)]
pub(crate) enum Clock {
    /// Accept a jump of the cluster time: erase and revoke what has expired
    Confirm(Options),
    /// Set the cluster time back to that of the servers' clocks, keeping remaining lifetimes
    SetBack(Options),
}

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Proceed although the leader's clock suggests a mistake
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Clock {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (Self::Confirm(options) | Self::SetBack(options)) = self;
        context.allow_long_requests();
        let (format, api) = (context.format()?, context.plain_api().await?);
        let request = ClockRequest { force: Some(Boolean(options.force)) };
        if options.confirmation.will_ask(context) {
            Box::pin(show_times(context)).await;
        }
        if matches!(self, Self::Confirm(_)) {
            options.confirmation.ask(context, "Erase what has expired by the cluster time")?;
            let sent = api.send("confirming the time", &CONFIRM.call(&[], &request)).await?;
            return sent.show(format, |it| match it.ended_hold {
                true => {
                    "Success! The hold has ended, and what has expired is being erased.\n".into()
                }
                false => "There is no clock hold; nothing was changed.\n".into(),
            });
        }
        options.confirmation.ask(context, "Set the cluster time back to the servers' clocks")?;
        let sent = api.send("setting the time back", &SET_BACK.call(&[], &request)).await?;
        sent.show(format, |it| {
            let rest = if it.finished { "" } else { UNFINISHED };
            format!(
                "Success! Set the cluster time back by {} to {}.\n{rest}",
                span(it.seconds),
                it.time
            )
        })
    }
}

/// Prints the hold and the skew, on which the answer to the question depends.
async fn show_times(context: &Context) {
    let Some(health) = read_status(context, status::HEALTH, &[("tiebreakercode", "200")]).await
    else {
        return crate::terminal::warn("cannot read the cluster's times; see `conclave status`");
    };
    let rows = status_rows(&health.clock);
    if rows.is_empty() {
        eprintln!("There is no clock hold, and this node's clock agrees with the cluster time.");
    }
    for (name, text) in rows {
        eprintln!("{name}: {text}");
    }
}

/// The rows of `conclave status`. There are none while the clocks agree with the cluster time.
pub(crate) fn status_rows(clock: &status::Clock) -> Vec<(&'static str, String)> {
    let hold = clock.clock_hold.as_ref().map(|ClockHold { from, to, remaining_seconds }| {
        let left = span(*remaining_seconds);
        let text = format!(
            "the time jumped from {from} to {to}; nothing expired is erased for {left}, or until \
             `conclave operator clock confirm` or `set-back`"
        );
        ("Clock Hold", text)
    });
    let skew = clock.clock_skew_seconds.map(|seconds| {
        let side = if seconds < 0 { "ahead of" } else { "behind" };
        let span = span(seconds.unsigned_abs());
        ("Clock Skew", format!("the cluster time is {span} {side} this node's clock"))
    });
    hold.into_iter().chain(skew).collect()
}

/// A duration, rounded to the largest unit that fits into it twice.
fn span(seconds: u64) -> String {
    let units = [(86_400, "d"), (3600, "h"), (60, "m")];
    let (size, unit) = units.into_iter().find(|(size, _)| seconds >= 2 * size).unwrap_or((1, "s"));
    format!("{}{unit}", (seconds + size / 2) / size)
}

const UNFINISHED: &str = "The leader is still correcting stored times. `conclave status` shows a \
                          clock hold until it is done.\n";
