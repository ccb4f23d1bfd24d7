//! `conclave operator members`.

use clap::{Args, Subcommand};
use conclave_routes::status::{ClusterState, Role, Server};
use conclave_sdk::{ErrorCode, MemberStatus, Membership};
use serde_json::{Value, json};

use super::autopilot::{causes, label, lag, reasons};
use super::{autopilot, join_token, last_view, member, peers};
use crate::{Context, Failure, Format, Output, Style, output};

#[derive(Debug, Args)]
pub(crate) struct Members {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List cluster members (the default)
    List(List),
    /// Promote a non-voter to a voter
    Promote(member::Promote),
    /// Demote a voter to a permanent non-voter
    Demote(member::Demote),
    /// Remove a member; its ID cannot be used again
    Remove(member::Remove),
    /// Create a single-use token that lets a node join the cluster
    Token(join_token::JoinToken),
}

#[derive(Debug, Args)]
pub(crate) struct List {}

impl Members {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        match &self.verb {
            None if context.style != Style::Conclave => peers::list_nodes(context).await,
            None => List {}.run(context).await,
            Some(Verb::List(list)) => list.run(context).await,
            Some(Verb::Promote(promote)) => promote.run(context).await,
            Some(Verb::Demote(demote)) => demote.run(context).await,
            Some(Verb::Remove(remove)) => remove.run(context).await,
            Some(Verb::Token(token)) => token.run(context).await,
        }
    }
}

impl List {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let operator = context.client().await?.operator();
        let listed = tokio::select! {
            listed = operator.membership() => listed,
            view = last_view::wait(context, format) => return Ok(view),
        };
        let membership = match listed {
            Ok(membership) => membership,
            Err(error) if error.code() == Some(ErrorCode::PermissionDenied) => {
                return Err(error.into());
            }
            Err(error) => {
                return last_view::read(context, format).await.ok_or_else(|| error.into());
            }
        };
        // A token that may not read this can still list the members.
        let state = autopilot::read_state(&context.plain_api().await?).await.unwrap_or_default();
        Ok(last_view::warn_if_out_of_sync(context, render(&membership, &state, format)).await)
    }
}

/// `state` is autopilot's, which has the members' labels, lag, exact roles and health reports.
fn render(membership: &Membership, state: &ClusterState, format: Format) -> Output {
    match format {
        Format::Table => Output::new(table(membership, state)).with_notes(&reasons(state)),
        format => {
            let members = membership.members.iter();
            let members = members.map(|member| document(member, state.servers.get(&member.name)));
            let document = json!({
                "epoch": membership.epoch,
                "index": membership.index,
                "backup_key": membership.backup_key,
                "members": members.collect::<Vec<_>>(),
            });
            Output::document(format, &document)
        }
    }
}

fn table(membership: &Membership, state: &ClusterState) -> String {
    let mut header =
        vec!["ID", "Name", "Role", "Health", "Applied", "State", "API Address", "Cluster Address"];
    let has_labels = !state.regions.is_empty() || !state.redundancy_zones.is_empty();
    if has_labels {
        header.extend(["Region", "Zone", "Lag"]);
    }
    let (mut rows, unknown) = (Vec::new(), Server::default());
    for member in &membership.members {
        let server = state.servers.get(&member.name);
        let mut row = row(member, server);
        if has_labels {
            let Server { region, zone, lag_ms, .. } = server.unwrap_or(&unknown);
            row.extend([label(region.as_deref()), label(zone.as_deref()), lag(*lag_ms)]);
        }
        rows.push(row);
    }
    let members = output::table(&header, &rows);
    format!("{members}\nEpoch {}, backup key {}\n", membership.epoch, membership.backup_key)
}

fn row(member: &MemberStatus, server: Option<&Server>) -> Vec<String> {
    let if_reachable = |text: String| if member.reachable { text } else { "-".to_owned() };
    vec![
        member.node_id.to_string(),
        member.name.clone(),
        role(member, server).to_owned(),
        health(member, server),
        if_reachable(member.applied_index.to_string()),
        if_reachable(short_hash(member)),
        member.api_addr.clone(),
        member.cluster_addr.clone(),
    ]
}

fn role(member: &MemberStatus, server: Option<&Server>) -> &'static str {
    match server.and_then(|server| server.role) {
        _ if member.leader => "leader",
        Some(Role::Tiebreaker) => "tiebreaker",
        _ if member.voter => "voter",
        Some(Role::Standby) => "standby",
        Some(Role::Replica) => "replica",
        Some(Role::Learner) => "learner",
        _ => "non-voter",
    }
}

fn health(member: &MemberStatus, server: Option<&Server>) -> String {
    match (server.map(causes).unwrap_or_default().join(", "), raft_health(member, server)) {
        (causes, _) if !causes.is_empty() => causes.replace('_', " "),
        (_, "good") if server.is_some_and(|server| !server.healthy) => "unhealthy".to_owned(),
        (_, health) => health.to_owned(),
    }
}

/// What is known without a report: of an older member, or to a token that cannot read `state`.
fn raft_health(member: &MemberStatus, server: Option<&Server>) -> &'static str {
    let sealed = member.sealed && role(member, server) != "tiebreaker";
    match (member.reachable, sealed, member.unfit) {
        (false, _, _) => "no answer",
        (true, true, true) => "sealed, disk",
        (true, true, false) => "sealed",
        (true, false, true) => "disk full or slow",
        (true, false, false) => "good",
    }
}

/// A prefix of the state hash, for comparing nodes at the same applied index.
fn short_hash(member: &MemberStatus) -> String {
    let bytes = member.state_hash.get(..SHORT_HASH_BYTES).unwrap_or(&member.state_hash);
    hex::encode(bytes)
}

fn document(member: &MemberStatus, server: Option<&Server>) -> Value {
    let unknown = Server::default();
    let report = server.unwrap_or(&unknown);
    json!({
        "node_id": member.node_id,
        "name": member.name,
        "api_addr": member.api_addr,
        "cluster_addr": member.cluster_addr,
        "role": role(member, server),
        "leader": member.leader,
        "voter": member.voter,
        "reachable": member.reachable,
        "sealed": member.sealed,
        "unfit": member.unfit,
        "applied_index": member.applied_index,
        "state_hash": hex::encode(&member.state_hash),
        "region": report.region,
        "zone": report.zone,
        "lag_ms": report.lag_ms,
        "ready": report.ready,
        "writes_refused": report.writes_refused,
        "causes": report.causes,
        "reason": report.reason,
    })
}

const SHORT_HASH_BYTES: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden;

    #[test]
    fn members_match_the_golden_output() {
        let member = |node_id: u64, leader, voter| MemberStatus {
            node_id,
            name: format!("n{node_id}"),
            cluster_addr: format!("127.0.0.1:{node_id}8201"),
            api_addr: format!("https://127.0.0.1:{node_id}8200"),
            leader,
            voter,
            reachable: true,
            applied_index: 41,
            state_hash: vec![0xab; 32].into(),
            ..MemberStatus::default()
        };
        let unreachable = MemberStatus { reachable: false, ..member(3, false, false) };
        let sealed = MemberStatus { sealed: true, unfit: true, ..member(4, false, true) };
        let mut members = vec![member(1, true, true), member(2, false, true), unreachable, sealed];
        members.extend([5, 6].map(|node_id| member(node_id, false, false)));
        let state = json!({"servers": {
            "n3": {"role": "learner"},
            "n5": {"role": "replica", "ready": false, "causes": ["receiving_snapshot", "sealed"]},
        }});
        let state: ClusterState = serde_json::from_value(state).unwrap();
        let backup_key = "cd".repeat(32);
        let membership = Membership { members, index: 7, epoch: 2, backup_key };
        golden("output/members.txt", &render(&membership, &state, Format::Table).text);
        golden("output/members.json", &render(&membership, &state, Format::Json).text);
    }
}
