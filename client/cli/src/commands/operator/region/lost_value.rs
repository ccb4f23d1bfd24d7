//! `conclave operator region lost-writes show` and `restore`.

use clap::Args;
use conclave_routes::fields::Boolean;
use conclave_routes::lost_writes::{
    self as routes, Comparison, Difference, RestoreRequest, Restored, Selection, ShowRequest,
};
use serde_json::Value;

use crate::api::{Api, Typed};
use crate::commands::confirmation::Confirmation;
use crate::{Context, Failure, Output, output, path};

/// Prints a lost value. If it conflicts with the current object, the three values of each differing
/// field follow on standard error, so that the output stays the value alone.
pub(super) async fn show(
    context: &Context,
    Selection { id, version }: Selection,
    path: &str,
) -> Result<Output, Failure> {
    let (format, path) = (context.format()?, path::clean(path)?);
    let mut query = ShowRequest { id, version, compare: None };
    let (api, call) = (context.wrapping_api().await?, routes::SHOW.call(&[&path], &query));
    let response = api.send("reading the lost value", &call).await?.response;
    let shown = response.show(format, None)?;
    // The server warns of a conflict.
    if !format.is_table() || response.warnings.is_empty() || response.wrap_info.is_some() {
        return Ok(shown);
    }
    query.compare = Some(Boolean(true));
    let call = routes::COMPARE.call(&[&path], &query);
    Ok(match api.send("comparing the lost value", &call).await {
        Ok(compared) => shown.with_notes(&comparison(&compared.data)),
        // A token may have had only one use, and the warning remains.
        Err(_) => shown,
    })
}

fn comparison(Comparison { differences, fork_known }: &Comparison) -> String {
    let cell = |value: &Value| match value {
        Value::Null => output::printable(""),
        value => output::printable(&output::plain(value)),
    };
    let row = |it: &Difference| {
        let fork = if *fork_known { cell(&it.fork) } else { "unknown".to_owned() };
        let merge = if it.conflict { "keeps current" } else { "takes old" };
        vec![output::printable(&it.field), fork, cell(&it.old), cell(&it.current), merge.to_owned()]
    };
    let rows = Vec::from_iter(differences.iter().map(row));
    output::table(&["Field", "At Fork", "Old Cluster", "Current", "Merge"], &rows)
}

#[derive(Debug, Args)]
pub(super) struct RestoreOptions {
    /// Restore a mount to another path, or a secret to another path in its mount
    #[arg(long, value_name = "PATH")]
    to: Option<String>,
    /// Apply only the settings that the old cluster changed and this one did not
    #[arg(long, conflicts_with_all = ["overwrite", "to"])]
    merge: bool,
    /// Replace the current object
    #[arg(long)]
    overwrite: bool,
    /// Restore it even if this cluster has deleted the object
    #[arg(long)]
    undelete: bool,
    /// Restore it even if policies, groups or other restrictions are missing
    #[arg(long)]
    allow_wider_access: bool,
    /// Show what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl RestoreOptions {
    pub(super) async fn run(
        &self,
        context: &Context,
        Selection { id, version }: Selection,
        path: &str,
    ) -> Result<Output, Failure> {
        let (format, api, path) = (context.format()?, context.api().await?, path::clean(path)?);
        let flag = |is_set: bool| is_set.then_some(Boolean(true));
        let mut request = RestoreRequest {
            id,
            version,
            to: self.to.as_deref().map(path::clean).transpose()?,
            overwrite: flag(self.overwrite),
            allow_wider_access: flag(self.allow_wider_access),
            merge: flag(self.merge),
            undelete: flag(self.undelete),
            dry_run: flag(self.dry_run),
        };
        if !self.dry_run && !self.merge && self.confirmation.will_ask(context) {
            let is_undeletion = self.confirm(context, &api, &path, &mut request).await?;
            (request.dry_run, request.undelete) = (None, flag(self.undelete || is_undeletion));
        }
        let call = routes::RESTORE.call(&[&path], &request);
        let Typed { data, response } = api.send("restoring the lost value", &call).await?;
        let output = match format.is_table() {
            true if data.dry_run => Output::new(self.plan(&data)),
            true => Output::new(format!("Success! Restored {}\n", output::printable(&data.path))),
            false => Output::document(format, &response.data),
        };
        Ok(output.with_notes(&response.warning_text()))
    }

    /// Sends `request` as a dry run, and asks before an overwrite or before undoing a deletion.
    /// Returns whether the user has agreed to the latter.
    async fn confirm(
        &self,
        context: &Context,
        api: &Api,
        path: &str,
        request: &mut RestoreRequest,
    ) -> Result<bool, Failure> {
        (request.dry_run, request.undelete) = (Some(Boolean(true)), Some(Boolean(true)));
        let call = routes::RESTORE.call(&[path], &*request);
        // An older server has no dry run, and any other failure recurs in the restore.
        let plan = api.send("checking the restore", &call).await.ok().map(|it| it.data);
        let question = match &plan {
            Some(plan) if plan.undeleted && !self.undelete => "Restore it",
            Some(plan) if plan.replaced => "Overwrite it",
            None if self.overwrite => {
                return self
                    .confirmation
                    .ask(context, &format!("Overwrite {path}"))
                    .map(|()| false);
            }
            _ => return Ok(false),
        };
        let plan = plan.unwrap_or_default();
        self.confirmation.ask(context, &format!("{}{question}", self.plan(&plan)))?;
        Ok(plan.undeleted)
    }

    /// Describes the result of a dry run.
    fn plan(&self, plan: &Restored) -> String {
        let path = output::printable(&plan.path);
        let mut text = match plan {
            _ if self.merge => format!("The restore would merge into {path}.\n"),
            Restored { replaced: true, .. } => format!("The restore would replace {path}.\n"),
            Restored { undeleted: true, .. } => {
                format!("The restore would bring back {path}, which this cluster has deleted.\n")
            }
            _ => format!("The restore would write {path}.\n"),
        };
        let conflicts = if self.merge { "keeps" } else { "discards" };
        for (title, fields) in [
            ("It takes the old cluster's".to_owned(), &plan.changed),
            (format!("It {conflicts} this cluster's changes of"), &plan.conflicts),
        ] {
            if !fields.is_empty() {
                text = format!("{text}{title}: {}\n", output::printable(&fields.join(", ")));
            }
        }
        text
    }
}
