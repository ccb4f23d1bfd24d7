//! `conclave people remove`.

use clap::Args;
use serde_json::{Value, json};

use super::view::{self, text};
use super::{Name, WAY_BACK, prompts};
use crate::commands::confirmation::Confirmation;
use crate::commands::review::items;
use crate::{Context, Failure, Output, output, terminal};

#[derive(Debug, Args)]
pub(crate) struct Remove {
    #[command(flatten)]
    person: Name,
    /// Only show what the removal would do
    #[arg(long)]
    dry_run: bool,
    /// Proceed even if no administrator remains
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation on a terminal
    #[arg(long)]
    yes: bool,
}

impl Remove {
    pub(super) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        context.allow_long_requests();
        let (format, mut force) = (context.format()?, self.force);
        let send = |body| self.person.send(context, "removing", "remove", body);
        if !self.dry_run && !self.yes && prompts::is_interactive(context) {
            let preview = send(json!({"dry_run": true})).await?.data;
            let name = text(&preview["name"]);
            prompts::print(&ended(&preview));
            if preview["last_administrator"] == true {
                terminal::warn(&format!("{name} is the last administrator. {WAY_BACK}"));
                force = true;
            }
            Confirmation::default().ask(context, &format!("Remove {name}"))?;
        }
        view::show(format, &send(json!({"dry_run": self.dry_run, "force": force})).await?, report)
    }
}

fn ended(data: &Value) -> String {
    let rows = [
        ("Sessions", data["sessions"].to_string()),
        ("Share links", data["share_links"].to_string()),
        ("Logins", view::logins(data)),
        ("Roles", view::names(&data["roles"])),
    ];
    output::columns(&rows.map(|(key, value)| vec![key.into(), value]))
}

fn report(data: &Value) -> String {
    let verb = if data["removed"] == true { "Success! Removed" } else { "Dry run: would remove" };
    let last = if data["last_administrator"] == true { ", the last administrator" } else { "" };
    let mut parts = vec![format!("{verb} {}{last}\n{}", text(&data["name"]), ended(data))];
    if data["blocked"] == true {
        parts.push(
            "Their logins through other systems are blocked until `conclave people unblock`.\n"
                .into(),
        );
    }
    let sections: [(_, _, &[_]); 5] = [
        ("invitations", "Their invitations end too; invite these people again", &[]),
        ("rotate", "Rotate these secrets", &["path"]),
        ("readable", "They had access to", &[]),
        ("credentials", "They made these credentials, which stay valid", &["type", "path", "id"]),
        ("unknown", "These lists may be incomplete", &["message"]),
    ];
    for (list, title, fields) in sections {
        let line = |row: &Value| {
            let reasons = items(&row["reasons"]).map(|reason| format!("({})", text(reason)));
            text(row)
                + &Vec::from_iter(fields.iter().map(|it| text(&row[it])).chain(reasons)).join("  ")
        };
        let lines = Vec::from_iter(items(&data[list]).map(line));
        if !lines.is_empty() {
            parts.push(format!("{title}:\n  {}\n", lines.join("\n  ")));
        } else if list == "rotate" {
            parts.push("No read or write of a current secret was found.\n".into());
        }
    }
    if items(&data["credentials"]).next().is_some() {
        parts.push(format!("Give your applications new credentials, then revoke these:\n  conclave access leak revoke -entity={}\n", text(&data["id"])));
    }
    parts.join("\n")
}
