//! `conclave operator raft autopilot`.

use std::collections::BTreeMap;

use clap::builder::BoolishValueParser;
use clap::{Args, Subcommand};
use conclave_routes::status::{AUTOPILOT_STATE, ClusterState, Server};
use serde::Serialize;
use serde_json::{Value, json};

use crate::api::{Api, Typed};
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
        let response = response.ok_or_else(|| Failure::no_value(path))?;
        let data = &response.data;
        Ok(match (self, format.is_table()) {
            (Self::State, true) if own_style => {
                let state = Typed::<ClusterState>::new(response)?.data;
                Output::new(state_table(&state)).with_notes(&reasons(&state))
            }
            (Self::State, true) => Output::new(state_outline(data)),
            (Self::State, false) if !own_style => Output::document(format, &with_go_names(data)),
            (_, true) => Output::new(output::table(&["Key", "Value"], &rows(data, SETTINGS))),
            (_, false) => Output::document(format, data),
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

pub(super) async fn read_state(api: &Api) -> Result<ClusterState, Failure> {
    let state = api.find(&AUTOPILOT_STATE.call(&[], &())).await?;
    Ok(state.ok_or_else(|| Failure::no_value(STATE))?.data)
}

/// The lag in time of a member, region or zone.
pub(super) fn lag(lag_ms: Option<u64>) -> String {
    match lag_ms {
        None => "-".to_owned(),
        Some(ms @ ..10_000) => format!("{ms}ms"),
        Some(ms) => format!("{}s", ms / 1000),
    }
}

/// A region or zone, for a table.
pub(super) fn label(name: Option<&str>) -> String {
    name.filter(|name| !name.is_empty()).unwrap_or("-").to_owned()
}

/// Formats a field for a table. One that is not known is `<nil>`, as in all tables.
pub(super) fn cell(field: &impl Serialize) -> String {
    output::plain(&json!(field))
}

/// One line for each member that reports a problem.
pub(super) fn reasons(state: &ClusterState) -> String {
    let line = |server: &Server| format!("{}: {}\n", server.name, cell(&server.reason));
    state.servers.values().filter(|server| !causes(server).is_empty()).map(line).collect()
}

/// The causes of a member's problems, without those that only restate its role.
pub(super) fn causes(server: &Server) -> Vec<&str> {
    let role = cell(&server.role);
    server.causes.iter().flatten().filter(|name| **name != role).map(String::as_str).collect()
}

fn state_table(state: &ClusterState) -> String {
    let lacks_plugins = state.servers.values().any(|server| server.missing_plugins > 0);
    let mut titles = vec!["Name", "Role", "Healthy", "Sealed", "Last Contact", "Lag", "Version"];
    titles.extend(lacks_plugins.then_some("Missing Plugins"));
    let row = |server: &Server| {
        let mut row = vec![
            server.name.clone(),
            cell(&server.role),
            server.healthy.to_string(),
            cell(&server.sealed),
            server.last_contact.clone(),
            cell(&server.lag),
            server.version.clone(),
        ];
        row.extend(lacks_plugins.then(|| server.missing_plugins.to_string()));
        row
    };
    let summary = [
        ("Healthy", state.healthy.to_string()),
        ("Failure Tolerance", state.failure_tolerance.to_string()),
        ("Leader", state.leader.clone()),
    ];
    let summary = output::columns(&summary.map(|(key, value)| vec![key.to_owned(), value]));
    format!(
        "{summary}\n{}",
        output::table(&titles, &Vec::from_iter(state.servers.values().map(row)))
    )
}

/// Vault's layout, which scripts search for `Healthy:` and `Failure Tolerance:`. It shows only Vault's
/// fields, and their values as they are, because Vault has node types that [`Server`] lacks.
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

const STATE: &str = AUTOPILOT_STATE.pattern;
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
