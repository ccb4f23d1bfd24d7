//! `conclave operator region status`.

use conclave_sdk::ErrorCode;
use serde_json::Value;

use crate::commands::operator::autopilot::{lag, names, read_state};
use crate::commands::operator::last_view;
use crate::{Context, Failure, Output, exit, output};

pub(super) async fn run(context: &Context) -> Result<Output, Failure> {
    let (format, api) = (context.format()?, context.api().await?);
    let state = tokio::select! {
        state = read_state(&api) => state,
        view = last_view::wait(context, format) => return Ok(view),
    };
    let state = match state {
        Ok(state) => state,
        Err(failure) if failure.code() == Some(ErrorCode::PermissionDenied) => return Err(failure),
        Err(failure) => return last_view::read(context, format).await.ok_or(failure),
    };
    let diagnosis = state["diagnosis"].as_str();
    // No script must take an outdated state, or that of one rival, for the cluster's.
    let is_reliable = diagnosis.is_none() && state["rivals"][0].is_null();
    let code = if is_reliable { exit::SUCCESS } else { exit::SERVER_ERROR };
    if let Some(diagnosis) = diagnosis.filter(|_| format.is_table()) {
        let text = format!("{diagnosis}\nThis view may be out of date.\n\n{}", render(&state));
        return Ok(Output::new(text).with_code(code));
    } else if format.is_table() {
        let shown = Output::new(render(&state)).with_code(code);
        return Ok(last_view::warn_if_out_of_sync(context, shown).await);
    }
    let fields = FIELDS
        .into_iter()
        .chain(diagnosis.map(|_| "diagnosis"))
        .map(|field| (field, state[field].clone()));
    Ok(Output::document(format, &fields.collect()).with_code(code))
}

fn render(state: &Value) -> String {
    let tables = [table("Region", &state["regions"]), table("Zone", &state["redundancy_zones"])];
    let tables = Vec::from_iter(tables.into_iter().flatten());
    let rivals = Vec::from_iter(state["rivals"].as_array().into_iter().flatten().map(names));
    if tables.is_empty() && rivals.is_empty() && state["not_fenced"][0].is_null() {
        return "No member has a `region` or `zone` in its `storage` block.\n".to_owned();
    }
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let summary = [
        ("Leader", text(&state["leader"])),
        ("Preferred Region", text(&state["preferred_region"])),
        ("Voter Region", text(&state["voter_region"])),
        ("Switching To", text(&state["switchover"]["region"])),
        ("Waiting For", names(&state["switchover"]["waiting_for"])),
        ("Using a Relay", relayed(state)),
        ("Not Yet Fenced", names(&state["not_fenced"])),
        ("Rival Cluster", rivals.join("; ")),
    ];
    let summary = summary.into_iter().filter(|(_, value)| !value.is_empty());
    let summary = Vec::from_iter(summary.map(|(key, value)| vec![key.to_owned(), value]));
    format!("{}\n{}", tables.join("\n"), output::columns(&summary))
}

/// The members that reach another only through a third, whose loss can then cost the quorum.
fn relayed(state: &Value) -> String {
    let servers = state["servers"].as_object().into_iter().flatten();
    let relayed = servers.filter(|(_, server)| {
        server["causes"].as_array().into_iter().flatten().any(|cause| cause == "relayed")
    });
    names(&relayed.map(|(name, _)| name.as_str()).collect())
}

fn table(title: &str, groups: &Value) -> Option<String> {
    let count = |list: &Value| list.as_array().map_or(0, Vec::len);
    let row = |(name, group): (&String, &Value)| {
        vec![
            name.clone(),
            format!("{} of {}", group["healthy_servers"], count(&group["servers"])),
            count(&group["voters"]).to_string(),
            lag(group),
            if group["survives_loss"] == true { "keeps quorum" } else { "loses quorum" }.to_owned(),
        ]
    };
    let rows = Vec::from_iter(groups.as_object()?.iter().map(row));
    (!rows.is_empty())
        .then(|| output::table(&[title, "Healthy", "Voters", "Lag", "If Lost"], &rows))
}

const FIELDS: [&str; 8] = [
    "leader",
    "regions",
    "redundancy_zones",
    "preferred_region",
    "voter_region",
    "switchover",
    "not_fenced",
    "rivals",
];
