//! `conclave kv restore`.

use clap::Args;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::history::{History, State, parse_time, read_version};
use super::location::{Location, Target};
use crate::{Api, Context, Failure, Output, exit, output};

#[derive(Debug, Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    location: Location,
    /// Time to restore: RFC 3339, or a duration before now such as 2h
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Timestamp,
    /// Make the changes instead of previewing them
    #[arg(long)]
    apply: bool,
    /// Soft-delete the secrets that were absent at that time
    #[arg(long)]
    prune: bool,
}

/// What restoring does to one secret.
enum Action {
    Write {
        version: u64,
        current: u64,
        data: Value,
    },
    /// The version has been soft-deleted since.
    Recover {
        version: u64,
        current: u64,
    },
    Delete {
        current: u64,
    },
    Keep,
    Lost(String),
    Failed(Failure),
}

impl Restore {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        // With `-prune`, a future time would delete the secrets that expire before it.
        if self.at.duration_since(Timestamp::now()) > CLOCK_SKEW_MAX {
            let message = format!("-at={} is in the future; check its date and offset", self.at);
            return Err(Failure::local(message));
        }
        let api = context.api().await?;
        let secrets = find_secrets(&api, self.location.directory(&api).await?).await?;
        let (mut rows, mut code) = (Vec::new(), exit::SUCCESS);
        for secret in &secrets {
            let Some(result) = self.restore(&api, secret).await.transpose() else { continue };
            let action = result.unwrap_or_else(Action::Failed);
            if matches!(action, Action::Lost(_) | Action::Failed(_)) {
                code = exit::SERVER_ERROR;
            }
            let (name, detail) = action.describe();
            rows.push(vec![secret.display_path(), name.to_owned(), detail]);
        }
        let (at, unchanged) = (self.at.to_string(), secrets.len() - rows.len());
        if !format.is_table() {
            let entry =
                |row: &Vec<String>| json!({"path": row[0], "action": row[1], "detail": row[2]});
            let secrets: Value = rows.iter().map(entry).collect();
            let report = json!({"at": at, "applied": self.apply, "unchanged": unchanged, "secrets": secrets});
            return Ok(Output::document(format, &report).with_code(code));
        }
        if rows.is_empty() {
            return Ok(Output::new(format!("No secret differs from its state at {at}.\n")));
        }
        let table = output::table(&["Secret", "Action", "Detail"], &rows);
        let summary = match self.apply {
            true if code == exit::SUCCESS => format!("Restored to {at}."),
            true => format!("Restored to {at}, except for the lost and failed secrets."),
            false => format!("This is a preview; to restore, repeat it with -at={at} -apply"),
        };
        Ok(Output::new(format!("{table}\n{unchanged} unchanged. {summary}\n")).with_code(code))
    }

    /// Returns `None` if the secret is as it was.
    async fn restore(&self, api: &Api, secret: &Target) -> Result<Option<Action>, Failure> {
        let history = History::read(api, secret).await?;
        let current = history.current();
        let latest = read_version(api, secret, current).await?;
        let action = match history.state_at(self.at) {
            State::Lost(reason) => Action::Lost(reason),
            State::Absent if latest.is_none() => return Ok(None),
            State::Absent if self.prune => Action::Delete { current },
            State::Absent => Action::Keep,
            State::Version(version) => match read_version(api, secret, version).await? {
                None => Action::Recover { version, current },
                data if data == latest => return Ok(None),
                Some(data) => Action::Write { version, current, data },
            },
        };
        if self.apply {
            action.apply(api, secret).await?;
        }
        Ok(Some(action))
    }
}

impl Action {
    async fn apply(&self, api: &Api, secret: &Target) -> Result<(), Failure> {
        let send = async |route: &str, body: Value| {
            let path = secret.path(route);
            Box::pin(api.write(&format!("writing to {path}"), &path, &body)).await.map(drop)
        };
        let put = |data: &Value, current: u64| json!({"data": data, "options": {"cas": current}});
        match *self {
            Self::Write { current, ref data, .. } => send("data", put(data, current)).await,
            Self::Recover { version, current } => {
                send("undelete", json!({"versions": [version]})).await?;
                let data = read_version(api, secret, version).await?;
                let data = data.ok_or_else(|| Failure::no_value(&secret.path("data")))?;
                if version == current { Ok(()) } else { send("data", put(&data, current)).await }
            }
            Self::Delete { current } => send("delete", json!({"versions": [current]})).await,
            Self::Keep | Self::Lost(_) | Self::Failed(_) => Ok(()),
        }
    }

    fn describe(&self) -> (&'static str, String) {
        match self {
            Self::Write { version, current, .. } => {
                ("restore", format!("write version {version} as version {}", current + 1))
            }
            Self::Recover { version, current } if version == current => {
                ("restore", format!("undelete version {version}"))
            }
            Self::Recover { version, current } => (
                "restore",
                format!("undelete version {version} and write it as version {}", current + 1),
            ),
            Self::Delete { .. } => ("delete", "absent at that time".into()),
            Self::Keep => ("keep", "absent at that time; -prune deletes it".into()),
            Self::Lost(reason) => ("lost", reason.clone()),
            Self::Failed(failure) => ("failed", failure.to_string()),
        }
    }
}

/// The secret at `root` and all secrets below it. A policy may allow only one of the two.
async fn find_secrets(api: &Api, root: Target) -> Result<Vec<Target>, Failure> {
    let is_denied =
        |failure: &Failure| failure.code() == Some(conclave_sdk::ErrorCode::PermissionDenied);
    let path = root.versioned("metadata")?;
    let mut secrets = Vec::new();
    if !root.is_mount() {
        match History::find(api, &root).await {
            Err(failure) if is_denied(&failure) => {}
            found => secrets.extend(found?.map(|_| root.clone())),
        }
    }
    let mut directories = vec![root.clone()];
    while let Some(directory) = directories.pop() {
        let listing = match api.list(&directory.path("metadata")).await {
            Err(failure) if is_denied(&failure) && directory == root && !secrets.is_empty() => {
                break;
            }
            listing => listing?.unwrap_or_default(),
        };
        for key in listing.keys().into_iter().flatten().filter_map(Value::as_str) {
            let list = if key.ends_with('/') { &mut directories } else { &mut secrets };
            list.push(directory.child(key));
        }
    }
    secrets.sort_by_cached_key(Target::display_path);
    if secrets.is_empty() { Err(Failure::no_value(&path)) } else { Ok(secrets) }
}

const CLOCK_SKEW_MAX: SignedDuration = SignedDuration::from_mins(5);
