//! `conclave migrate back`.

use std::io::{Write, stderr};
use std::num::NonZeroUsize;

use clap::Args;
use conclave_migrate::internal::check_paused;
use conclave_migrate::{Options, changes_since_import, copy_back};
use conclave_sdk::Client;
use serde_json::json;

use super::render;
use super::source::Source;
use crate::commands::confirmation::Confirmation;
use crate::{Context, Failure, Output, exit};

#[derive(Debug, Args)]
#[command(mut_arg("source", |source| source.required(false).required_unless_present("dry_run")))]
pub(super) struct Back {
    #[command(flatten)]
    source: Option<Source>,
    /// Print the plan and write nothing; without -source, list what changed since the import
    #[arg(long)]
    dry_run: bool,
    /// Print every path instead of the first ones of each list
    #[arg(long)]
    verbose: bool,
    /// Skip a path, as the plan prints it, and everything below it; can be repeated
    #[arg(long, value_name = "PATH")]
    exclude: Vec<String>,
    /// Number of objects to copy at once
    #[arg(long, value_name = "COUNT", default_value = "16")]
    concurrency: NonZeroUsize,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Back {
    pub(super) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, conclave) = (context.format()?, context.client().await?);
        let (dry_run, concurrency, exclude) =
            (self.dry_run, self.concurrency, self.exclude.clone());
        let options =
            Options { dry_run, concurrency, exclude, overwrite: false, between_roots: true };
        let report = match &self.source {
            None => Box::pin(changes_since_import(conclave, &options)).await,
            Some(source) if source.is_between_roots(context) => {
                let vault = source.connect(context).await?;
                if !dry_run && self.confirmation.will_ask(context) {
                    Box::pin(self.confirm(context, &conclave, &vault, &options)).await?;
                }
                Box::pin(copy_back(conclave, vault, &options, &|_| ())).await
            }
            Some(_) => return Err(Failure::local("use the root namespace on both servers".into())),
        };
        let report = report.map_err(failure)?;
        let output = match format.is_table() {
            // Only a comparison with Vault shows which changes can be copied.
            true if self.source.is_none() => {
                Output::new(render(&report, true, self.verbose).replacen(
                    "to copy, 0 unchanged",
                    "changed since the import",
                    1,
                ))
            }
            true => Output::new(render(&report, dry_run, self.verbose)),
            false => Output::document(format, &json!(report)),
        };
        Ok(output.with_code(report.problems().next().map_or(exit::SUCCESS, |_| exit::SERVER_ERROR)))
    }

    /// Prints the plan and asks for confirmation, unless the plan writes nothing.
    async fn confirm(
        &self,
        context: &Context,
        conclave: &Client,
        vault: &Client,
        options: &Options,
    ) -> Result<(), Failure> {
        Box::pin(check_paused(conclave)).await.map_err(failure)?;
        let options = Options { dry_run: true, ..options.clone() };
        let plan = Box::pin(copy_back(conclave.clone(), vault.clone(), &options, &|_| ()))
            .await
            .map_err(failure)?;
        if plan.changes.is_empty() {
            return Ok(());
        }
        let text = render(&plan, true, self.verbose).replacen("Dry run", "Plan", 1);
        let _ = writeln!(stderr(), "{text}");
        self.confirmation.ask(context, "Write these changes to Vault")
    }
}

fn failure(error: conclave_migrate::Error) -> Failure {
    Failure::Server(error.to_string())
}
