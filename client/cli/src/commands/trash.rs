//! `conclave trash`.

use std::cmp::Reverse;

use clap::{Args, Subcommand};
use conclave_routes::fields::Boolean;
use conclave_routes::trash::{
    self as routes, AllowLoginsRequest, ConfigRequest, Delay, Entry, ListRequest, NamespaceUsage,
    Page, PurgeRequest, RestoreRequest, Restored, UsageRequest,
};
use conclave_routes::{Call, Route};
use serde::Serialize;
use serde_json::json;

use super::confirmation::Confirmation;
use crate::api::Typed;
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
        let mut request = ListRequest {
            kind: self.kind.clone(),
            prefix: prefix.map(str::to_owned),
            ..ListRequest::default()
        };
        let mut entries = Vec::new();
        let notes = loop {
            let found = api.find(&routes::LIST.call(&[], &request)).await?;
            let Typed { data: mut page, response } = found.ok_or_else(unsupported)?;
            entries.append(&mut page.entries);
            match page.next.is_empty() {
                false => request.after = Some(page.next),
                true if page.retention == 0 => break closed_notes(&page) + OFF,
                true => break closed_notes(&page) + &response.warning_text(),
            }
        };
        let output = match entries.is_empty() {
            _ if !format.is_table() => Output::document(format, &json!(entries)),
            true => Output::message(format, "Nothing to restore."),
            false => Output::new(table(&entries)),
        };
        Ok(output.with_notes(&notes))
    }
}

fn closed_notes(page: &Page) -> String {
    let note = |path| {
        format!("Logins to {path} are closed. Open them with: conclave trash allow-logins {path}\n")
    };
    page.logins_closed.iter().map(note).collect()
}

fn table(entries: &[Entry]) -> String {
    let row = |entry: &Entry| {
        let Entry { path, kind, deleted_by, id, .. } = entry;
        let [deleted, expires] =
            [&entry.deleted_at, &entry.expires_at].map(|it| format!("{it:.19}Z"));
        vec![path.clone(), kind.clone(), deleted, deleted_by.clone(), expires, id.clone()]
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
        let request = RestoreRequest {
            id: self.id.clone(),
            to: self.to.as_deref().map(path::clean).transpose()?,
            contents: self.no_contents.then_some(Boolean(false)),
            allow_wider_access: self.allow_wider_access.then_some(Boolean(true)),
            ..RestoreRequest::default()
        };
        // An older server would ignore `dry_run` in a POST, and restore the entry.
        let (verb, pair) = match self.dry_run {
            true => ("previewing the restore of", [routes::PREVIEW, routes::PREVIEW_BY_ID]),
            false => ("restoring", [routes::RESTORE, routes::RESTORE_BY_ID]),
        };
        let (name, call) = select(pair, self.path.as_deref(), self.id.as_deref(), &request)?;
        context.allow_long_requests();
        let (format, api) = (context.format()?, context.api().await?);
        let Typed { data, response } = api.send(&format!("{verb} {name}"), &call).await?;
        let output = match format.is_table() {
            true => Output::new(self.report(data)),
            false => Output::document(format, &response.data),
        };
        Ok(output.with_notes(&response.warning_text()))
    }

    fn report(&self, data: Restored) -> String {
        let Restored { kind, path, restored, skipped, missing, .. } = data;
        let contents = match data.contents_restored {
            0 => String::new(),
            1 => ", and 1 entry that was deleted with it".into(),
            count => format!(", and {count} entries that were deleted with it"),
        };
        let verb = match self.dry_run {
            true if data.refused => "Dry run: would refuse to restore",
            true => "Dry run: would restore",
            false => "Success! Restored",
        };
        let (heading, mut rows) = (format!("{verb} {path} ({kind}){contents}\n"), Vec::new());
        let [restore, skip] =
            if self.dry_run { ["would restore", "would skip"] } else { ["restored", "skipped"] };
        for one in restored {
            rows.push(vec![one.path, one.kind, restore.into(), one.warnings.join("; ")]);
        }
        for (list, result) in [(skipped, skip), (missing, "missing")] {
            rows.extend(
                list.into_iter().map(|it| vec![it.path, it.kind, result.into(), it.reason]),
            );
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
        let (format, path) = (context.format()?, path::clean(&self.path)?);
        let call = routes::ALLOW_LOGINS.call(&[&path], &AllowLoginsRequest {});
        let sent = context.api().await?.send(&format!("allowing logins to {path}"), &call).await?;
        Ok(Output::success(format, &format!("Allowed logins to {path}"))
            .with_notes(&sent.response.warning_text()))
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
        let (pair, request) =
            ([routes::PURGE, routes::PURGE_BY_ID], PurgeRequest { id: self.id.clone() });
        let (path, call) = select(pair, self.path.as_deref(), self.id.as_deref(), &request)?;
        let (format, action) = (context.format()?, format!("purging {path}"));
        self.confirmation
            .insist_with_plan(context, &format!("Permanently erase what was deleted at {path}"))?;
        let api = context.api().await?;
        let (mut purged, mut has_more, mut notes) = (0, true, String::new());
        while has_more {
            let Typed { data, response } = api.send(&action, &call).await?;
            (purged, has_more, notes) = (purged + data.purged, data.more, response.warning_text());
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
    let (mut request, mut namespaces) = (UsageRequest::default(), Vec::new());
    loop {
        let page =
            api.find(&routes::USAGE.call(&[], &request)).await?.ok_or_else(unsupported)?.data;
        namespaces.extend(page.namespaces);
        if page.next.is_empty() {
            break;
        }
        request.after = Some(page.next);
    }
    namespaces.sort_by_key(|one| Reverse((one.table_bytes, one.entries)));
    let row = |one: &NamespaceUsage| {
        let path = if one.path.is_empty() { "root" } else { &one.path };
        let entries = one.entries.map_or("sealed".into(), |count| count.to_string());
        vec![path.into(), entries, one.deleted_namespaces.to_string(), one.table_bytes.to_string()]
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
    /// Erase older entries only after a day, until which a longer retention brings them back; the
    /// default with the cluster setting `safeguards`
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", requires = "retention")]
    delay: Option<bool>,
    /// Count the entries that the retention would erase in all namespaces, and change nothing
    #[arg(long, requires = "retention")]
    dry_run: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Config {
    async fn run(&self, context: &Context) -> Result<Output, Failure> {
        if let Some(retention) = &self.retention {
            return self.set(context, retention).await;
        }
        let (format, api) = (context.format()?, context.api().await?);
        let call = routes::READ_CONFIG.call(&[], &ConfigRequest::default());
        let Typed { data, response } = api.find(&call).await?.ok_or_else(unsupported)?;
        let output = match format.is_table() {
            true => Output::new(output::pairs([("retention", duration::format(data.retention))])),
            false => Output::document(format, &response.data),
        };
        Ok(match data.delay {
            Some(Delay { previous_retention, until }) => output.with_notes(&format!(
                "Older entries are hidden, and erased at {until:.19}Z. Bring them back with: \
                 conclave trash config -retention={}\n",
                duration::format(previous_retention)
            )),
            None => output.with_notes(if data.retention == 0 { OFF } else { "" }),
        })
    }

    async fn set(&self, context: &Context, retention: &str) -> Result<Output, Failure> {
        let (format, api) = (context.format()?, context.api().await?);
        let (delay, dry_run) = (self.delay.map(Boolean), None);
        let request = ConfigRequest { retention: Some(retention.into()), delay, dry_run };
        // An older server would ignore both options in a POST, and erase the entries.
        let needs_support = self.dry_run || self.delay == Some(true);
        if needs_support || self.confirmation.will_ask(context) {
            let call = routes::READ_CONFIG.call(&[], &request);
            let found = api.send("counting what the retention would erase", &call).await;
            let erasure = match found {
                Ok(Typed { data: routes::Config { erasure: Some(erasure), .. }, .. }) => {
                    Some(erasure)
                }
                Ok(_) if needs_support => return Err(Failure::Server(NO_DRY_RUN.into())),
                Err(failure) if needs_support => return Err(failure),
                // The server is older, or the token may only write the setting.
                _ => None,
            };
            let effect = erasure.as_ref().filter(|erasure| erasure.is_possible());
            if self.dry_run {
                let effect = effect.map_or("erases nothing".into(), ToString::to_string);
                return Ok(match format.is_table() {
                    true => Output::new(format!("Dry run: a retention of {retention} {effect}\n")),
                    false => Output::document(format, &json!(erasure)),
                });
            }
            if let Some(effect) = effect {
                let question = format!("A retention of {retention} {effect}. Continue");
                self.confirmation.ask(context, &question)?;
            }
        }
        let call = routes::WRITE_CONFIG.call(&[], &request);
        let response = api.send("setting the retention", &call).await?.response;
        let output = Output::success(format, &format!("Set the retention to {retention}"));
        Ok(output.with_notes(&response.warning_text()))
    }
}

/// Builds the request for the entry at `path`, or else for the one with this ID. Also returns the
/// entry's name for messages.
fn select<Request: Serialize, Response>(
    [by_path, by_id]: [Route<Request, Response>; 2],
    path: Option<&str>,
    id: Option<&str>,
    request: &Request,
) -> Result<(String, Call<Response>), Failure> {
    let Some(path) = path else {
        return Ok((format!("ID {}", id.unwrap_or_default()), by_id.call(&[], request)));
    };
    let path = path::clean(path)?;
    let call = by_path.call(&[&path], request);
    Ok((path, call))
}

fn unsupported() -> Failure {
    Failure::Server(
        "the server has no such path here; check the namespace, or upgrade the server".into(),
    )
}

const KINDS: [&str; 31] = [
    "mount",
    "auth",
    "namespace",
    "policy",
    "kv-v1",
    "kv-v2",
    "kv-v2-version",
    "transit-key",
    "transit-versions",
    "ca",
    "connection",
    "role",
    "user",
    "object",
    "password-policy",
    "managed-key",
    "entity",
    "entity-alias",
    "group",
    "group-alias",
    "mfa-method",
    "mfa-enforcement",
    "token-role",
    "quota",
    "oidc-key",
    "oidc-role",
    "oidc-client",
    "oidc-assignment",
    "oidc-scope",
    "oidc-provider",
    "environment",
];

const OFF: &str = "The trash is off. Turn it on with: conclave trash config -retention=7d\n";
const NO_DRY_RUN: &str = "the server supports neither -dry-run nor -delay; upgrade it";
