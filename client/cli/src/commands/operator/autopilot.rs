//! `conclave operator raft autopilot`.

use std::collections::BTreeMap;

use clap::builder::BoolishValueParser;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::api::Api;
use crate::{Context, Failure, Output, Style, output};

#[derive(Debug, Subcommand)]
pub(crate) enum Autopilot {
    /// Show the health, role and version of every member
    State,
    /// Show the autopilot configuration
    GetConfig,
    /// Change the autopilot configuration; omitted settings keep their values
    SetConfig(SetConfig),
}

#[derive(Debug, Args)]
pub(crate) struct SetConfig {
    /// Remove dead members; requires -min-quorum
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    cleanup_dead_servers: Option<bool>,
    /// Time without contact after which a member is unhealthy
    #[arg(long, value_name = "DURATION")]
    last_contact_threshold: Option<String>,
    /// Time without contact after which a member is dead
    #[arg(long, value_name = "DURATION")]
    dead_server_last_contact_threshold: Option<String>,
    /// Log entries by which a healthy member may lag
    #[arg(long, value_name = "COUNT")]
    max_trailing_logs: Option<u64>,
    /// Voters that must remain when a dead one is removed; at least 3
    #[arg(long, value_name = "COUNT")]
    min_quorum: Option<u64>,
    /// Time for which a new member must be healthy before it votes
    #[arg(long, value_name = "DURATION")]
    server_stabilization_time: Option<String>,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = BoolishValueParser::new())]
    disable_upgrade_migration: Option<bool>,
}

impl Autopilot {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, own_style) = (context.format()?, context.style == Style::Conclave);
        let path = match self {
            Self::State => STATE,
            Self::GetConfig => CONFIGURATION,
            Self::SetConfig(settings) => return settings.run(context).await,
        };
        let response = context.api().await?.read(path, &BTreeMap::new()).await?;
        let data = response.ok_or_else(|| Failure::no_value(path))?.data;
        Ok(match (self, format.is_table()) {
            (Self::State, true) if own_style => {
                Output::new(state_table(&data)).with_notes(&reasons(&data))
            }
            (Self::State, true) => Output::new(state_outline(&data)),
            (Self::State, false) if !own_style => Output::document(format, &with_go_names(&data)),
            (_, true) => Output::new(output::table(&["Key", "Value"], &rows(&data, SETTINGS))),
            (_, false) => Output::document(format, &data),
        })
    }
}

impl SetConfig {
    async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let mut body = json!({
            "cleanup_dead_servers": self.cleanup_dead_servers,
            "last_contact_threshold": self.last_contact_threshold,
            "dead_server_last_contact_threshold": self.dead_server_last_contact_threshold,
            "max_trailing_logs": self.max_trailing_logs,
            "min_quorum": self.min_quorum,
            "server_stabilization_time": self.server_stabilization_time,
            "disable_upgrade_migration": self.disable_upgrade_migration,
        });
        if let Some(fields) = body.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }
        let api = context.api().await?;
        let response = api.write("configuring autopilot", CONFIGURATION, &body).await?;
        let done =
            Output::message(context.format()?, "Success! Updated the autopilot configuration.");
        Ok(done.with_notes(&response.warning_text()))
    }
}

pub(super) async fn read_state(api: &Api) -> Result<Value, Failure> {
    Ok(api.read(STATE, &BTreeMap::new()).await?.ok_or_else(|| Failure::no_value(STATE))?.data)
}

/// The lag in time of a member, region or zone.
pub(super) fn lag(entry: &Value) -> String {
    match entry["lag_ms"].as_u64() {
        None => "-".to_owned(),
        Some(ms @ ..10_000) => format!("{ms}ms"),
        Some(ms) => format!("{}s", ms / 1000),
    }
}

/// A region or zone, for a table.
pub(super) fn label(name: &Value) -> String {
    name.as_str().filter(|name| !name.is_empty()).unwrap_or("-").to_owned()
}

/// A list of members, separated by commas.
pub(super) fn names(list: &Value) -> String {
    Vec::from_iter(list.as_array().into_iter().flatten().map(output::plain)).join(", ")
}

/// One line for each member that reports a problem.
pub(super) fn reasons(state: &Value) -> String {
    let line = |server: &Value| {
        format!("{}: {}\n", output::plain(&server["name"]), output::plain(&server["reason"]))
    };
    servers(state).filter(|server| !causes(server).is_empty()).map(line).collect()
}

/// The causes of a member's problems, without those that only restate its role.
pub(super) fn causes(server: &Value) -> Vec<&str> {
    let names = server["causes"].as_array().into_iter().flatten().filter_map(Value::as_str);
    names.filter(|name| server["role"] != *name).collect()
}

fn state_table(state: &Value) -> String {
    let mut fields = vec!["name", "role", "healthy", "sealed", "last_contact", "lag", "version"];
    if servers(state).any(|server| server["missing_plugins"].as_u64() > Some(0)) {
        fields.push("missing_plugins");
    }
    let titles: Vec<_> = fields.iter().map(|field| capitalize(field, " ")).collect();
    let row =
        |server: &Value| Vec::from_iter(fields.iter().map(|field| output::plain(&server[field])));
    let servers: Vec<_> = servers(state).map(row).collect();
    let table = output::table(&Vec::from_iter(titles.iter().map(String::as_str)), &servers);
    format!("{}\n{table}", output::columns(&rows(state, SUMMARY)))
}

/// Vault's layout, which scripts search for `Healthy:` and `Failure Tolerance:`.
fn state_outline(state: &Value) -> String {
    let lines = |object, fields, indent: &str, width: usize| {
        let line = |row: Vec<String>| format!("{indent}{:width$}{}", row[0].clone() + ":", row[1]);
        rows(object, fields).into_iter().map(line).collect::<Vec<_>>()
    };
    let item = |name| format!("   {}", output::plain(name));
    let mut outline = lines(state, SUMMARY, "", 33);
    for field in ["voters", "non_voters"] {
        if let Some(names) = state[field].as_array().filter(|names| !names.is_empty()) {
            outline.push(capitalize(field, " ") + ":");
            outline.extend(names.iter().map(item));
        }
    }
    outline.push("Servers:".to_owned());
    for server in servers(state) {
        outline.push(item(&server["id"]));
        outline.extend(lines(server, SERVER, "      ", 19));
    }
    outline.join("\n") + "\n"
}

/// Vault's CLI prints the state with the field names of its Go types, such as `FailureTolerance`.
fn with_go_names(object: &Value) -> Value {
    let rename = |(name, value): (&String, &Value)| match name.as_str() {
        "id" => ("ID".to_owned(), value.clone()),
        "servers" => {
            let entry = |server: &Value| (output::plain(&server["id"]), with_go_names(server));
            ("Servers".to_owned(), servers(object).map(entry).collect())
        }
        "regions" | "redundancy_zones" => {
            let groups = value.as_object().into_iter().flatten();
            (
                capitalize(name, ""),
                groups.map(|(key, one)| (key.clone(), with_go_names(one))).collect(),
            )
        }
        _ => (capitalize(name, ""), value.clone()),
    };
    object.as_object().into_iter().flatten().map(rename).collect()
}

fn servers(state: &Value) -> impl Iterator<Item = &Value> {
    state["servers"].as_object().into_iter().flat_map(|servers| servers.values())
}

fn rows(object: &Value, fields: &[&str]) -> Vec<Vec<String>> {
    fields.iter().map(|field| vec![capitalize(field, " "), output::plain(&object[field])]).collect()
}

/// Capitalizes the words of a snake-case name, and joins them with `separator`.
fn capitalize(name: &str, separator: &str) -> String {
    let word = |word: &str| {
        let (first, rest) = word.split_at_checked(1).unwrap_or(("", word));
        first.to_uppercase() + rest
    };
    name.split('_').map(word).collect::<Vec<_>>().join(separator)
}

const STATE: &str = "sys/storage/raft/autopilot/state";
const CONFIGURATION: &str = "sys/storage/raft/autopilot/configuration";
const SUMMARY: &[&str] = &["healthy", "failure_tolerance", "leader"];
const SERVER: &[&str] = &[
    "name",
    "address",
    "status",
    "node_status",
    "healthy",
    "last_contact",
    "last_term",
    "last_index",
    "version",
    "node_type",
];
const SETTINGS: &[&str] = &[
    "cleanup_dead_servers",
    "last_contact_threshold",
    "dead_server_last_contact_threshold",
    "server_stabilization_time",
    "min_quorum",
    "max_trailing_logs",
    "disable_upgrade_migration",
];
