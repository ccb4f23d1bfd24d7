//! `conclave policy write`.

use std::path::PathBuf;

use clap::Args;
use serde_json::{Value, json};

use super::arguments::{clean_name, read_text};
use super::mounts;
use super::rules::{self, Finding};
use crate::commands::review::{self, items, joined, subject_rows};
use crate::{Context, Failure, Output, Style, output};

#[derive(Debug, Args)]
pub(crate) struct Write {
    /// Name of the policy
    #[arg(value_name = "NAME")]
    name: String,
    /// Policy file, or - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Show who would gain and lose access, and write nothing
    #[arg(long)]
    dry_run: bool,
}

impl Write {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let name = clean_name(&self.name)?;
        let text =
            read_text(&self.file).map_err(|failure| failure.remote_in_vault(context.style))?;
        let mut done = if self.dry_run {
            let body = json!({"name": name, "policy": text});
            review::run(context, "dry-run", body, "subjects", changes).await?
        } else {
            upload(context, &name, &text).await?
        };
        // Scripts for Vault's CLI expect one request and no further output.
        if context.style == Style::Conclave {
            let findings = match rules::check_not_empty(&text) {
                Some(finding) => vec![finding],
                None => mounts::check(context, &text).await.unwrap_or_default(),
            };
            for Finding { position, message } in findings {
                done = done.with_notes(&format!(
                    "WARNING! {}:{position}: {message}\n",
                    self.file.display()
                ));
            }
        }
        Ok(done)
    }
}

async fn upload(context: &Context, name: &str, text: &str) -> Result<Output, Failure> {
    let format = context.message_format()?;
    let (path, body) = (format!("sys/policies/acl/{name}"), json!({"policy": text}));
    let response = context.api().await?.write("uploading policy", &path, &body).await?;
    let done = Output::message(format, &format!("Success! Uploaded policy: {name}"));
    Ok(done.with_notes(&response.warning_text()))
}

fn changes(data: &Value) -> String {
    let rows = subject_rows(data, "changes", |change| {
        let lists =
            ["gains", "loses", "conditions_change"].map(|field| joined(&change[field], ","));
        std::iter::once(output::plain(&change["path"])).chain(lists).collect()
    });
    let header = ["Kind", "Name", "Path", "Gains", "Loses", "Conditions Change"];
    let empty = match data["complete"] == false {
        true => "No change of access was found.",
        false => "Nobody would gain or lose access.",
    };
    let mut text = review::with_gaps(data, review::table_or(empty, &header, &rows));
    if items(&data["subjects"]).any(|subject| subject["truncated"] == true) {
        text += "\nSome subjects have more changes than can be listed.\n";
    }
    text + "\nDry run: the policy was not written.\n"
}
