//! `conclave migrate`.

mod back;
mod source;
mod trial_server;
mod verify;

use std::cmp::Reverse;
use std::io::{IsTerminal, Write};
use std::num::NonZeroUsize;

use clap::{Args, Subcommand};
use conclave_migrate::{Options, Phase, Progress, Report, Status, abridged};
use conclave_sdk::Client;
use serde_json::json;

use crate::{Context, Failure, Output, exit};
use source::Source;
use trial_server::TrialServer;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct Migrate {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    source: Option<Source>,
    /// Print the plan, and test it on a temporary server; write nothing to the target
    #[arg(long)]
    dry_run: bool,
    /// Print the plan, and test it with a copy into a temporary namespace of the target
    #[arg(long, conflicts_with = "dry_run")]
    rehearse: bool,
    /// Print every path instead of the first ones of each list
    #[arg(long)]
    verbose: bool,
    /// Replace objects that differ on the target, including KV versions written there
    #[arg(long)]
    overwrite: bool,
    /// Skip a path, as the plan prints it, and everything below it; can be repeated
    #[arg(long, value_name = "PATH")]
    exclude: Vec<String>,
    /// Number of objects to copy at once
    #[arg(long, value_name = "COUNT", default_value = "16")]
    concurrency: NonZeroUsize,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Copy the changes since `conclaved import-vault` back to that Vault
    Back(back::Back),
    /// Compare an imported rehearsal with Vault, and check the requests in Vault's audit log
    #[command(after_help = "Example:
  conclave migrate verify -source=https://vault.example.com:8200 audit.log audit.log.1.gz")]
    Verify(verify::Verify),
}

impl Migrate {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        context.allow_long_requests();
        match (&self.command, &self.source) {
            (Some(Command::Back(back)), _) => Box::pin(back.run(context)).await,
            (Some(Command::Verify(verify)), _) => Box::pin(verify.run(context)).await,
            (_, Some(source)) => Box::pin(self.copy(context, source)).await,
            (_, None) => Err(Failure::Local("specify -source".into())),
        }
    }

    async fn copy(&self, context: &Context, source: &Source) -> Result<Output, Failure> {
        let format = context.format()?;
        let target = context.client().await?;
        let between_roots = source.is_between_roots(context);
        let source = source.connect(context).await?;
        let Self { dry_run, overwrite, concurrency, .. } = *self;
        let options = Options {
            dry_run,
            between_roots,
            overwrite,
            concurrency,
            exclude: self.exclude.clone(),
        };
        let result = match self.rehearse {
            true => {
                Box::pin(conclave_migrate::rehearse(source, target, &options, &show_progress)).await
            }
            false => Box::pin(migrate(source, target, &options)).await,
        };
        clear_progress();
        let report = result.map_err(|error| Failure::Server(error.to_string()))?;
        let output = match format.is_table() {
            true => Output::new(render(&report, dry_run || self.rehearse, self.verbose)),
            false => Output::document(format, &json!(report)),
        };
        let is_untested = report.findings.iter().any(|finding| finding.message == NOT_INSTALLED);
        let output = match is_untested {
            true => output.with_notes(&format!("WARNING! {NOT_INSTALLED}\n")),
            false => output,
        };
        let has_problems = report.problems().next().is_some();
        Ok(output.with_code(if has_problems { exit::SERVER_ERROR } else { exit::SUCCESS }))
    }
}

/// Copies, or plans and then tests the plan.
async fn migrate(
    source: Client,
    target: Client,
    options: &Options,
) -> Result<Report, conclave_migrate::Error> {
    let first = conclave_migrate::migrate(source.clone(), target.clone(), options, &show_progress);
    let mut report = Box::pin(first).await?;
    if options.dry_run
        && !report.changes.is_empty()
        && let Err(cause) = Box::pin(test_plan(&mut report, [source, target], options)).await
    {
        let message = format!(
            "the plan was not tested on a temporary server: {cause}; correct that, or use -rehearse"
        );
        report.note(DRY_RUN, Status::Failed, &message);
    }
    Ok(report)
}

async fn test_plan(
    plan: &mut Report,
    [source, target]: [Client; 2],
    options: &Options,
) -> Result<(), String> {
    let Some(mut server) = TrialServer::start()? else {
        // Not a failure, because a dry run must work where only the client is installed.
        plan.note(DRY_RUN, Status::Manual, NOT_INSTALLED);
        return Ok(());
    };
    let trial = async {
        let clients = [source, target, server.initialize().await?];
        let predicted = conclave_migrate::predict(plan, clients, options, &show_trial).await;
        predicted.map_err(|error| error.to_string())
    };
    let outcome = trial.await;
    server.stop().await;
    outcome
}

/// A dry run must not seem to copy.
fn show_trial(progress: Progress) {
    show_count("Testing", progress);
}

fn show_progress(progress: Progress) {
    let verb = match progress.phase {
        Phase::Plan => "Planning",
        Phase::Copy => "Copying",
        Phase::Verify => "Verifying",
    };
    show_count(verb, progress);
}

fn clear_progress() {
    if std::io::stderr().is_terminal() {
        let _ = write!(std::io::stderr(), "{CLEAR_LINE}");
    }
}

fn show_count(verb: &str, Progress { done, found, .. }: Progress) {
    let mut stderr = std::io::stderr();
    let (start, end, step) =
        if stderr.is_terminal() { (CLEAR_LINE, "", 10) } else { ("", "\n", 100) };
    if done.is_multiple_of(step) {
        let _ = write!(stderr, "{start}{verb}: {done} of {found} objects found so far{end}");
    }
}

/// Prints a summary, the findings, and the changes of a dry run.
fn render(report: &Report, dry_run: bool, verbose: bool) -> String {
    let [paths_max, changes_max] = if verbose { [usize::MAX; 2] } else { [PATHS_MAX, CHANGES_MAX] };
    let (changed, unchanged) = (report.changes.len(), report.unchanged);
    let counts = match dry_run {
        true => format!("Dry run: {changed} to copy, {unchanged} unchanged"),
        false => format!("{changed} copied, {unchanged} unchanged, {} verified", report.verified),
    };
    let mut text = format!("{counts}, {} failed or in conflict.\n", report.problems().count());
    let mut mounts = Vec::from_iter(&report.imported);
    mounts.sort_by_key(|(_, count)| Reverse(**count));
    text += &abridged(mounts.iter().map(|(mount, count)| format!("{count:>6} {mount}")), paths_max);
    text += &report.abridged_findings_text(paths_max);
    if dry_run && changed > 0 {
        // Changes to existing objects come first, because they can lose data.
        let mut changes = Vec::from_iter(&report.changes);
        changes.sort_by_key(|(_, change)| *change == "create");
        let lines = changes.iter().map(|(path, change)| format!("{path}: {change}"));
        text += &format!("\nChanges:\n{}", abridged(lines, changes_max));
    }
    if text.contains(" more\n") && !verbose {
        text += "\nUse -verbose or -format=json for the complete lists.\n";
    }
    text
}

/// The path of findings about the dry run itself.
const DRY_RUN: &str = "-dry-run";
const NOT_INSTALLED: &str = "conclaved is not installed, so the plan was not tested and the copy \
    may have more failures; install it next to conclave, or use -rehearse";

const PATHS_MAX: usize = 20;
const CHANGES_MAX: usize = 50;
const CLEAR_LINE: &str = "\r\x1b[K";
