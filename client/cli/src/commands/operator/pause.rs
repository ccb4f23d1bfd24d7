//! `conclave operator pause` and `resume`.

use clap::Args;
use conclave_sdk::{Operator, ResumeOptions};

use crate::commands::confirmation::Confirmation;
use crate::{Context, Failure, Output, exit};

#[derive(Debug, Args)]
pub(crate) struct Pause {}

#[derive(Debug, Args)]
pub(crate) struct Resume {
    /// After an import, resume although Vault runs or a stored password fails
    #[arg(long)]
    force: bool,
    /// Only test the stored passwords, and that Vault is down
    #[arg(long, conflicts_with = "force")]
    dry_run: bool,
    /// After an import, rotate no root credentials or transit keys until -end-trial
    #[arg(long)]
    trial: bool,
    /// End the trial period
    #[arg(long, conflicts_with = "trial")]
    end_trial: bool,
    /// Another URL at which Vault must be down; can be repeated
    #[arg(long, value_name = "URL")]
    vault_address: Vec<String>,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Pause {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.message_format()?;
        context.client().await?.operator().pause().await?;
        Ok(Output::success(format, "Revocations, rotations and scheduled backups are paused."))
    }
}

impl Resume {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.message_format()?;
        context.allow_long_requests();
        let (client, mut options) = (context.client().await?, ResumeOptions::default());
        (options.force, options.dry_run) = (self.force, self.dry_run);
        options.trial = (self.trial || self.end_trial).then_some(self.trial);
        options.vault_addresses.clone_from(&self.vault_address);
        let shown = self.confirm(context, &client.operator()).await?;
        let mut report = client.operator().resume_with(&options).await?;
        report.warnings.retain(|warning| !shown.contains(warning));
        let (passed, failed) = (report.passed.len(), report.failed.len());
        let output = match self.dry_run {
            false if self.end_trial => {
                Output::success(format, "The trial has ended, and all rotations run.")
            }
            false => Output::success(
                format,
                "Revocations, rotations and scheduled backups have resumed.",
            ),
            true if format.is_table() => {
                Output::new(format!("{passed} passed, {failed} failed.\n"))
            }
            true => Output::document(format, &serde_json::json!(report)),
        };
        let notes = Vec::from_iter(report.warnings.iter().map(|it| format!("WARNING! {it}\n")));
        let code = if self.dry_run && failed > 0 { exit::SERVER_ERROR } else { exit::SUCCESS };
        Ok(output.with_notes(&notes.concat()).with_code(code))
    }

    /// On a terminal, shows what resuming a copy of another cluster does, and asks. Returns the
    /// warnings that it has shown.
    async fn confirm(
        &self,
        context: &Context,
        operator: &Operator,
    ) -> Result<Vec<String>, Failure> {
        if self.dry_run || !self.confirmation.will_ask(context) {
            return Ok(Vec::new());
        }
        if operator.paused(None).await?.is_none_or(|paused| paused.cause != "restore") {
            return Ok(Vec::new());
        }
        let mut options = ResumeOptions::default();
        options.effects_only = true;
        // The token may be allowed to resume, but not to preview it.
        let effects = match operator.resume_with(&options).await {
            Ok(report) => report.warnings,
            Err(error) => vec![format!("cannot list the effects of a resume: {error}")],
        };
        effects.iter().for_each(|effect| eprintln!("WARNING! {effect}"));
        let question = "This cluster is a copy of another, which must be stopped for good. Resume";
        self.confirmation.ask(context, question)?;
        Ok(effects)
    }
}
