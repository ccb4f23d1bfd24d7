//! `conclave operator region status`.

use std::collections::BTreeMap;

use conclave_routes::status::{ClusterState, Group};
use conclave_sdk::ErrorCode;
use serde_json::json;

use crate::commands::operator::autopilot::{lag, read_state};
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
    let diagnosis = state.diagnosis.as_deref();
    // No script must take an outdated state, or that of one rival, for the cluster's.
    let is_reliable = diagnosis.is_none() && state.rivals.is_empty();
    let code = if is_reliable { exit::SUCCESS } else { exit::SERVER_ERROR };
    if let Some(diagnosis) = diagnosis.filter(|_| format.is_table()) {
        let text = format!("{diagnosis}\nThis view may be out of date.\n\n{}", render(&state));
        return Ok(Output::new(text).with_code(code));
    } else if format.is_table() {
        let shown = Output::new(render(&state)).with_code(code);
        return Ok(last_view::warn_if_out_of_sync(context, shown).await);
    }
    let mut document = json!({
        "leader": state.leader,
        "regions": state.regions,
        "redundancy_zones": state.redundancy_zones,
        "preferred_region": state.preferred_region,
        "voter_region": state.voter_region,
        "switchover": state.switchover,
        "not_fenced": state.not_fenced,
        "rivals": state.rivals,
    });
    if let Some(diagnosis) = diagnosis {
        document["diagnosis"] = diagnosis.into();
    }
    Ok(Output::document(format, &document).with_code(code))
}

fn render(state: &ClusterState) -> String {
    let tables = [table("Region", &state.regions), table("Zone", &state.redundancy_zones)];
    let tables = Vec::from_iter(tables.into_iter().flatten());
    let rivals = Vec::from_iter(state.rivals.iter().map(|members| members.join(", ")));
    if tables.is_empty() && rivals.is_empty() && state.not_fenced.is_empty() {
        return "No member has a `region` or `zone` in its `storage` block.\n".to_owned();
    }
    let switchover = state.switchover.as_ref();
    let summary = [
        ("Leader", state.leader.clone()),
        ("Preferred Region", state.preferred_region.clone()),
        ("Voter Region", state.voter_region.clone()),
        ("Switching To", switchover.map(|it| it.region.clone()).unwrap_or_default()),
        ("Waiting For", switchover.map(|it| it.waiting_for.join(", ")).unwrap_or_default()),
        ("Using a Relay", relayed(state)),
        ("Not Yet Fenced", state.not_fenced.join(", ")),
        ("Rival Cluster", rivals.join("; ")),
    ];
    let summary = summary.into_iter().filter(|(_, value)| !value.is_empty());
    let summary = Vec::from_iter(summary.map(|(key, value)| vec![key.to_owned(), value]));
    format!("{}\n{}", tables.join("\n"), output::columns(&summary))
}

/// The members that reach another only through a third, whose loss can then cost the quorum.
fn relayed(state: &ClusterState) -> String {
    let servers = state.servers.iter();
    let relayed = servers.filter(|(_, it)| it.causes.iter().flatten().any(|it| it == "relayed"));
    Vec::from_iter(relayed.map(|(name, _)| name.as_str())).join(", ")
}

fn table(title: &str, groups: &BTreeMap<String, Group>) -> Option<String> {
    let row = |(name, group): (&String, &Group)| {
        vec![
            name.clone(),
            format!("{} of {}", group.healthy_servers, group.servers.len()),
            group.voters.len().to_string(),
            lag(group.lag_ms),
            if group.survives_loss { "keeps quorum" } else { "loses quorum" }.to_owned(),
        ]
    };
    let rows = Vec::from_iter(groups.iter().map(row));
    (!rows.is_empty())
        .then(|| output::table(&[title, "Healthy", "Voters", "Lag", "If Lost"], &rows))
}
