//! `conclave trash`.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use conclave_sdk::Operation;
use serde_json::{Value, json};

use super::confirmation::Confirmation;
use crate::{Context, Failure, Output, duration, output, path};

#[derive(Debug, Subcommand)]
pub(crate) enum Trash {
    /// List what can be restored in this namespace, newest first
    List(List),
    /// Restore what was last deleted at a path
    #[command(after_help = "Examples:
  conclave trash restore auth/userpass
  conclave trash restore sys/policies/acl/dev
  conclave trash restore -to=transit/keys/orders-old transit/keys/orders")]
    Restore(Restore),
    /// Open the logins of an auth method or namespace that a restore has closed
    AllowLogins(AllowLogins),
    /// Permanently erase everything that was deleted at a path
    Purge(Purge),
    /// Show how much each namespace has in the trash, largest first
    Usage,
    /// Show or set how long the cluster keeps deleted data
    #[command(after_help = "Example:\n  conclave trash config -retention=30d")]
    Config(Config),
}

impl Trash {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        match self {
            Self::List(list) => list.run(context).await,
            Self::Restore(restore) => restore.run(context).await,
            Self::AllowLogins(allow) => allow.run(context).await,
            Self::Purge(purge) => purge.run(context).await,
            Self::Usage => usage(context).await,
            Self::Config(config) => config.run(context).await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// List only entries of this kind
    #[arg(long, value_name = "KIND", value_parser = KINDS)]
    kind: Option<String>,
    /// List only the paths that start with this text
    #[arg(value_name = "PREFIX")]
    prefix: Option<String>,
}

impl List {
    async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, api) = (context.format()?, context.api().await?);
        let prefix = self.prefix.as_deref().map(|prefix| prefix.trim_start_matches('/'));
        let filters = [("kind", self.kind.as_deref()), ("prefix", prefix)].into_iter();
        let mut query: BTreeMap<String, String> =
            filters.filter_map(|(name, value)| Some((name.into(), value?.into()))).collect();
        let mut entries = Vec::new();
        let notes = loop {
            let response = api.read("sys/trash", &query).await?.ok_or_else(unsupported)?;
            let page = &response.data;
            entries.extend(page["entries"].as_array().cloned().unwrap_or_default());
            match page["next"].as_str().filter(|next| !next.is_empty()) {
                Some(next) => query.insert("after".into(), next.into()),
                None if page["retention"] == 0 => break closed_notes(page) + OFF,
                None => break closed_notes(page) + &response.warning_text(),
            };
        };
        let output = match entries.is_empty() {
            _ if !format.is_table() => Output::document(format, &json!(entries)),
            true => Output::message(format, "Nothing to restore."),
            false => Output::new(table(&entries)),
        };
        Ok(output.with_notes(&notes))
    }
}

fn closed_notes(page: &Value) -> String {
    let paths = page["logins_closed"].as_array().into_iter().flatten().map(output::plain);
    let note = |path| {
        format!("Logins to {path} are closed. Open them with: conclave trash allow-logins {path}\n")
    };
    paths.map(note).collect()
}

fn table(entries: &[Value]) -> String {
    let row = |entry: &Value| {
        let text = |field: &str| output::plain(&entry[field]);
        let [deleted, expires] =
            ["deleted_at", "expires_at"].map(|field| format!("{:.19}Z", text(field)));
        vec![text("path"), text("kind"), deleted, text("deleted_by"), expires, text("id")]
    };
    let rows: Vec<_> = entries.iter().map(row).collect();
    output::table(&["Path", "Kind", "Deleted", "By", "Expires", "ID"], &rows)
}

#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// Restore this entry instead of the latest one
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Restore a mount to another path, or a secret or key to another path in its mount
    #[arg(long, value_name = "PATH")]
    to: Option<String>,
    /// Leave out what the same token deleted in the mount or namespace during the hour before
    #[arg(long)]
    no_contents: bool,
    /// Show what would return and what would be missing, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Restore, and allow logins, even if policies, groups or MFA are missing
    #[arg(long, alias = "allow-logins")]
    allow_wider_access: bool,
    /// Path as `trash list` shows it; optional with -id
    #[arg(value_name = "PATH", required_unless_present = "id")]
    path: Option<String>,
}

impl Restore {
    async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (name, route) = route("restore", self.path.as_deref(), self.id.as_deref())?;
        context.allow_long_requests();
        let mut body = selecting(self.id.as_deref());
        if let Some(to) = &self.to {
            body["to"] = path::clean(to)?.into();
        }
        if self.no_contents {
            body["contents"] = false.into();
        }
        if self.allow_wider_access {
            body["allow_wider_access"] = true.into();
        }
        let (format, api) = (context.format()?, context.api().await?);
        let response = if self.dry_run {
            // An older server would ignore `dry_run` in a POST, and restore the entry.
            let text =
                |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            let fields = body.as_object().into_iter().flatten();
            let query = fields.map(|(name, value)| (name.clone(), text(value))).collect();
            api.call(
                &format!("previewing the restore of {name}"),
                Operation::Read,
                &route,
                &query,
                None,
            )
            .await?
        } else {
            api.write(&format!("restoring {name}"), &route, &body).await?
        };
        let output = match format.is_table() {
            true => Output::new(self.report(&response.data)),
            false => Output::document(format, &response.data),
        };
        Ok(output.with_notes(&response.warning_text()))
    }

    fn report(&self, data: &Value) -> String {
        const LISTS: [&str; 3] = ["restored", "skipped", "missing"];
        let [kind, path] = ["kind", "path"].map(|field| output::plain(&data[field]));
        let count = data["contents_restored"].as_u64().unwrap_or_default();
        let contents = match count {
            0 => String::new(),
            1 => ", and 1 entry that was deleted with it".into(),
            count => format!(", and {count} entries that were deleted with it"),
        };
        let verb = match self.dry_run {
            true if data["refused"] == true => "Dry run: would refuse to restore",
            true => "Dry run: would restore",
            false => "Success! Restored",
        };
        let (heading, mut rows) = (format!("{verb} {path} ({kind}){contents}\n"), Vec::new());
        let results = if self.dry_run { ["would restore", "would skip", "missing"] } else { LISTS };
        for (list, result) in LISTS.into_iter().zip(results) {
            for one in data[list].as_array().into_iter().flatten() {
                let notes =
                    one["warnings"].as_array().into_iter().flatten().chain(one.get("reason"));
                let notes = notes.map(output::plain).collect::<Vec<_>>().join("; ");
                rows.push(vec![
                    output::plain(&one["path"]),
                    output::plain(&one["kind"]),
                    result.into(),
                    notes,
                ]);
            }
        }
        match rows.is_empty() {
            true => heading,
            false => heading + "\n" + &output::table(&["Path", "Kind", "Result", "Note"], &rows),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct AllowLogins {
    /// Path of the auth method, such as auth/userpass, or name of the child namespace
    #[arg(value_name = "PATH")]
    path: String,
}

impl AllowLogins {
    async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, (path, route)) =
            (context.format()?, route("allow-logins", Some(&self.path), None)?);
        let response = context
            .api()
            .await?
            .write(&format!("allowing logins to {path}"), &route, &json!({}))
            .await?;
        Ok(Output::success(format, &format!("Allowed logins to {path}"))
            .with_notes(&response.warning_text()))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Purge {
    /// Erase only this entry
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
    /// Path as `trash list` shows it; optional with -id
    #[arg(value_name = "PATH", required_unless_present = "id")]
    path: Option<String>,
}

impl Purge {
    async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (path, route) = route("purge", self.path.as_deref(), self.id.as_deref())?;
        let (format, action) = (context.format()?, format!("purging {path}"));
        self.confirmation.ask(context, &format!("Permanently erase what was deleted at {path}"))?;
        let (api, body) = (context.api().await?, selecting(self.id.as_deref()));
        let (mut purged, mut has_more, mut notes) = (0, true, String::new());
        while has_more {
            let response = api.write(&action, &route, &body).await?;
            notes = response.warning_text();
            let data = response.data;
            purged += data["purged"].as_u64().unwrap_or_default();
            has_more = data["more"] == true;
        }
        let noun = if purged == 1 { "entry" } else { "entries" };
        let output = match format.is_table() {
            true => Output::new(format!("Success! Purged {purged} {noun} at: {path}\n")),
            false => Output::document(format, &json!({"purged": purged})),
        };
        Ok(output.with_notes(&notes))
    }
}

async fn usage(context: &Context) -> Result<Output, Failure> {
    let (format, api) = (context.format()?, context.api().await?);
    let (mut query, mut namespaces) = (BTreeMap::<String, String>::new(), Vec::new());
    loop {
        let page = api.read("sys/trash/usage", &query).await?.ok_or_else(unsupported)?.data;
        namespaces.extend(page["namespaces"].as_array().cloned().unwrap_or_default());
        let Some(next) = page["next"].as_str().filter(|next| !next.is_empty()) else { break };
        query.insert("after".into(), next.into());
    }
    namespaces.sort_by_key(|one| Reverse((one["table_bytes"].as_u64(), one["entries"].as_u64())));
    let row = |one: &Value| {
        let path = one["path"].as_str().filter(|path| !path.is_empty()).unwrap_or("root");
        let number = |field: &str| one[field].as_u64().map_or("sealed".into(), |n| n.to_string());
        vec![path.into(), number("entries"), number("deleted_namespaces"), number("table_bytes")]
    };
    let rows: Vec<Vec<String>> = namespaces.iter().map(row).collect();
    let header = ["Namespace", "Entries", "Deleted namespaces", "Table bytes"];
    Ok(match rows.is_empty() {
        _ if !format.is_table() => Output::document(format, &json!(namespaces)),
        true => Output::message(format, "The trash is empty."),
        false => Output::new(output::table(&header, &rows)),
    })
}

#[derive(Debug, Args)]
pub(crate) struct Config {
    /// New retention, which also applies to what is in the trash now; 0 turns the trash off
    #[arg(long, value_name = "DURATION")]
    retention: Option<String>,
}

impl Config {
    async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, api) = (context.format()?, context.api().await?);
        if let Some(retention) = &self.retention {
            let body = json!({"retention": retention});
            let response = api.write("setting the retention", CONFIG, &body).await?;
            let output = Output::success(format, &format!("Set the retention to {retention}"));
            return Ok(output.with_notes(&response.warning_text()));
        }
        let data = api.read(CONFIG, &BTreeMap::new()).await?.ok_or_else(unsupported)?.data;
        let seconds = data["retention"].as_u64().unwrap_or_default();
        let output = match format.is_table() {
            true => Output::new(output::pairs([("retention", duration::format(seconds))])),
            false => Output::document(format, &data),
        };
        Ok(output.with_notes(if seconds == 0 { OFF } else { "" }))
    }
}

/// The entry's name for messages, and the request's path.
fn route(verb: &str, path: Option<&str>, id: Option<&str>) -> Result<(String, String), Failure> {
    let Some(path) = path else {
        return Ok((format!("ID {}", id.unwrap_or_default()), format!("sys/trash/{verb}")));
    };
    let path = path::clean(path)?;
    Ok((path.to_owned(), format!("sys/trash/{verb}/{path}")))
}

fn selecting(id: Option<&str>) -> Value {
    id.map_or_else(|| json!({}), |id| json!({"id": id}))
}

fn unsupported() -> Failure {
    Failure::Server(
        "the server has no such path here; check the namespace, or upgrade the server".into(),
    )
}

const CONFIG: &str = "sys/config/trash";

const KINDS: [&str; 22] = [
    "mount",
    "auth",
    "namespace",
    "policy",
    "kv-v1",
    "kv-v2",
    "kv-v2-version",
    "transit-key",
    "ca",
    "connection",
    "role",
    "user",
    "object",
    "password-policy",
    "entity",
    "entity-alias",
    "group",
    "group-alias",
    "mfa-method",
    "mfa-enforcement",
    "token-role",
    "quota",
];

const OFF: &str = "The trash is off. Turn it on with: conclave trash config -retention=7d\n";
