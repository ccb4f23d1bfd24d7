//! `conclave status`.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use conclave_routes::status::{HEALTH, Health, LEADER, Leader, SEAL_STATUS};
use conclave_routes::{ResponseData, Route};
use conclave_sdk::{Error, ErrorCode, NodeStatus, Paused};
use serde_json::{Value, json};

use super::monitor::sleep;
use super::operator::last_view::warn_if_out_of_sync;
use crate::api::Typed;
use crate::{Context, Failure, Format, Output, Style, exit, output, response};

#[derive(Debug, Args)]
pub(crate) struct Status {
    /// Print only this field, such as `sealed`
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
}

/// What the status shows besides a [`NodeStatus`]. It is missing if a proxy does not pass it on.
#[derive(Default)]
pub(crate) struct Details {
    health: Health,
    storage_type: String,
    /// Only the styles of Vault and OpenBao read it.
    leader: Option<Leader>,
}

impl Status {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let address = context.node_address()?;
        // Exit code 2 means sealed here, so every error exits with 1.
        let client = context.client().await;
        let operator = client.map_err(|failure| Failure::local(failure.to_string()))?.operator();
        let fetch = async {
            Ok((operator.status(Some(&address)).await?, operator.paused(Some(&address)).await?))
        };
        let (mut status, paused) = fetch.await.map_err(|error| match error {
            error if context.style != Style::Conclave => {
                Failure::local(format!("Error checking seal status: {error}"))
            }
            Error::Unreachable { message, .. } => Failure::local(format!(
                "cannot reach the node at {address}: {message}; other nodes may be running, so \
                 try one with -address"
            )),
            other => Failure::local(Failure::from(other).to_string()),
        })?;
        // The counts are those of the root namespace, and Vault's table has no such row.
        let counts =
            (context.style == Style::Conclave && context.namespace().is_empty()).to_string();
        let health =
            read(context, HEALTH, &[("tiebreakercode", "200"), ("problems", counts.as_str())])
                .await;
        let mut details =
            Box::pin(complete(context, &mut status, health.unwrap_or_default())).await;
        let mut code = exit_code(&status);
        if !status.sealed && Box::pin(is_replaced(context)).await {
            (status.reason, code) = (REPLACED.into(), EXIT_REPLACED);
            details.health.ready = Some(false);
        }
        let paused = paused.as_ref();
        let Some(field) = &self.field else {
            let notes = tls_warnings(context).await.unwrap_or_default();
            let shown =
                render_with(&status, paused, &details, format).with_notes(&notes).with_code(code);
            return Ok(if format.is_table() && code != EXIT_REPLACED {
                warn_if_out_of_sync(context, shown).await
            } else {
                shown
            });
        };
        let mut document = document(&status, paused, &details);
        document["paused"] = paused.is_some().into();
        let shown = response::one_field(format, document.get(field).cloned(), field)?;
        Ok(shown.with_code(code))
    }
}

/// Adapts `status` to the style, and reads the details that neither it nor `health` has.
pub(crate) async fn complete(
    context: &Context,
    status: &mut NodeStatus,
    mut health: Health,
) -> Details {
    status.version = context.style.version_of_node(std::mem::take(&mut status.version));
    // A leader that has lost its quorum keeps its Raft role, but is not active.
    if is_leader(status) && !status.sealed && health.standby {
        status.leader_id = 0;
        status.leader_api_addr.clear();
        status.leader_cluster_addr.clear();
    }
    let storage_type = read(context, SEAL_STATUS, &[]).await.unwrap_or_default().storage_type;
    let mut leader = None;
    if context.style != Style::Conclave {
        leader = Some(read(context, LEADER, &[]).await.unwrap_or_default());
        health.removed_from_cluster.get_or_insert(false);
        // Scripts expect `grep sealed` to find one line.
        health.causes = None;
        if !status.leader_cluster_addr.is_empty() {
            status.leader_cluster_addr.insert_str(0, "https://");
        }
    }
    Details { health, storage_type, leader }
}

/// Whether the node refuses this user's commands, because they have seen a newer epoch.
async fn is_replaced(context: &Context) -> bool {
    let refusal = async {
        context.seen_epoch().export()?;
        let api = context.plain_api().await.ok()?.with_client(context.http_client().await.ok()?);
        api.read(SEAL_STATUS.pattern, &BTreeMap::new()).await.err()?.code()
    };
    tokio::select! {
        code = refusal => code == Some(ErrorCode::Quarantined),
        () = sleep(HEALTH_WAIT_MAX) => false,
    }
}

/// The body of a status endpoint. The status is shown without it if a proxy does not pass it on.
pub(super) async fn read<T: ResponseData>(
    context: &Context,
    route: Route<(), T>,
    query: &[(&str, &str)],
) -> Option<T> {
    let read = async {
        let api = context.plain_api().await.ok()?.with_client(context.status_client().await.ok()?);
        let query = query.iter().map(|&(name, value)| (name.into(), value.into())).collect();
        Some(Typed::<T>::new(api.read(route.pattern, &query).await.ok()??).ok()?.data)
    };
    tokio::select! {
        health = read => health,
        () = sleep(HEALTH_WAIT_MAX) => None,
    }
}

/// The node's warnings about its certificates, for standard error. Older servers have none.
async fn tls_warnings(context: &Context) -> Option<String> {
    let client = context.status_client().await.ok()?;
    let warnings = tokio::select! {
        status = client.tls_status() => status.ok()?.warnings,
        () = sleep(HEALTH_WAIT_MAX) => return None,
    };
    Some(warnings.iter().flat_map(|warning| ["Warning: ", warning, "\n"]).collect())
}

/// Renders a node's status. The exit code shows whether it is sealed.
pub(crate) fn render_with(
    status: &NodeStatus,
    paused: Option<&Paused>,
    details: &Details,
    format: Format,
) -> Output {
    let shown = if format.is_table() {
        Output::new(output::table(&["Key", "Value"], &rows(status, paused, details)))
    } else {
        Output::document(format, &document(status, paused, details))
    };
    shown.with_code(exit_code(status))
}

fn exit_code(status: &NodeStatus) -> exit::Code {
    if status.sealed { EXIT_SEALED } else { exit::SUCCESS }
}

fn rows(status: &NodeStatus, paused: Option<&Paused>, details: &Details) -> Vec<Vec<String>> {
    let or_na = |text: &str| if text.is_empty() { "n/a".to_owned() } else { text.to_owned() };
    let mut rows = vec![
        ("Seal Type", or_na(&status.seal_type)),
        ("Initialized", status.initialized.to_string()),
        ("Sealed", status.sealed.to_string()),
        ("Total Shares", status.shares.to_string()),
        ("Threshold", status.threshold.to_string()),
    ];
    if status.sealed {
        rows.push(("Unseal Progress", format!("{}/{}", status.progress, status.threshold)));
        rows.push(("Unseal Nonce", or_na(&status.nonce)));
    }
    if status.seal_migration {
        rows.push(("Seal Migration in Progress", "true".to_owned()));
    }
    if let Some(Paused { cause, since, .. }) = paused {
        rows.push(("Paused", format!("true (by {cause}, since {since})")));
    }
    rows.extend([
        ("Version", or_na(&status.version)),
        ("Storage Type", storage_type(details).to_owned()),
        ("Cluster Name", or_na(&status.cluster_name)),
        ("Cluster ID", or_na(&status.cluster_id)),
    ]);
    let health = &details.health;
    let removed = health.removed_from_cluster.filter(|_| storage_type(details) == RAFT);
    rows.extend(removed.map(|removed| ("Removed From Cluster", removed.to_string())));
    rows.push(("HA Enabled", (storage_type(details) == RAFT).to_string()));
    if storage_type(details) == RAFT {
        let active_time = details.leader.as_ref().and_then(|leader| leader.active_time.as_deref());
        rows.extend(raft_rows(status, active_time));
    }
    rows.extend(health.ready.map(|ready| ("Ready", ready.to_string())));
    if health.writes_refused == Some(true) {
        rows.push(("Writes Refused", "true".to_owned()));
    }
    rows.extend(super::operator::clock::status_rows(&health.clock));
    if !status.reason.is_empty() {
        rows.push((
            if status.sealed { "Inactive Reason" } else { "Warning" },
            status.reason.clone(),
        ));
    }
    rows.extend(health.problems.map(|counts| ("Problems", super::doctor::status_row(counts))));
    rows.into_iter().map(|(key, value)| vec![key.to_owned(), value]).collect()
}

fn raft_rows(status: &NodeStatus, active_time: Option<&str>) -> Vec<(&'static str, String)> {
    let mut rows =
        Vec::from_iter(active_time.map(|_| ("HA Cluster", status.leader_cluster_addr.clone())));
    rows.push(("HA Mode", mode(status).to_owned()));
    let since = active_time.filter(|_| is_leader(status) && !status.sealed);
    rows.extend(since.map(|time| ("Active Since", time.to_owned())));
    rows.extend([
        ("Node Name", status.node_name.clone()),
        ("Node ID", status.node_id.to_string()),
        ("Active Node Address", status.leader_api_addr.clone()),
        ("Raft Term", status.term.to_string()),
        ("Raft Committed Index", status.committed_index.to_string()),
        ("Raft Applied Index", status.applied_index.to_string()),
    ]);
    rows
}

fn storage_type(details: &Details) -> &str {
    if details.storage_type.is_empty() { RAFT } else { &details.storage_type }
}

fn mode(status: &NodeStatus) -> &'static str {
    match (status.leader_id, is_leader(status)) {
        (0, _) => "no leader",
        (_, true) => "active",
        (_, false) => "standby",
    }
}

fn is_leader(status: &NodeStatus) -> bool {
    status.leader_id != 0 && status.leader_id == status.node_id
}

fn document(status: &NodeStatus, paused: Option<&Paused>, details: &Details) -> Value {
    let mut document = json!({
        "type": status.seal_type,
        "initialized": status.initialized,
        "sealed": status.sealed,
        "t": status.threshold,
        "n": status.shares,
        "progress": status.progress,
        "nonce": status.nonce,
        "version": status.version,
        "build_date": "",
        "migration": status.seal_migration,
        "recovery_seal": !matches!(status.seal_type.as_str(), "" | "shamir"),
        "storage_type": storage_type(details),
        "cluster_name": status.cluster_name,
        "cluster_id": status.cluster_id,
        "ha_enabled": storage_type(details) == RAFT,
        "is_self": is_leader(status),
        "leader_address": status.leader_api_addr,
        "leader_cluster_address": status.leader_cluster_addr,
        "node_id": status.node_id,
        "node_name": status.node_name,
        "leader_id": status.leader_id,
        "raft_term": status.term,
        "raft_committed_index": status.committed_index,
        "raft_applied_index": status.applied_index,
        "member_addresses": status.member_api_addrs,
    });
    let Details { health, leader, .. } = details;
    let optional = [
        ("ready", health.ready.map(Value::from)),
        ("writes_refused", health.writes_refused.map(Value::from)),
        ("clock_hold", health.clock.clock_hold.as_ref().map(|hold| json!(hold))),
        ("clock_skew_seconds", health.clock.clock_skew_seconds.map(Value::from)),
        ("causes", health.causes.clone().map(Value::from)),
        ("active_time", leader.as_ref().map(|leader| json!(leader.active_time))),
        ("removed_from_cluster", health.removed_from_cluster.map(Value::from)),
    ];
    for (field, value) in optional {
        if let Some(value) = value {
            document[field] = value;
        }
    }
    if !status.reason.is_empty() {
        document["reason"] = status.reason.as_str().into();
    }
    if let Some(Paused { cause, since, .. }) = paused {
        document["paused"] = true.into();
        document["pause_cause"] = cause.as_str().into();
        document["paused_since"] = since.as_str().into();
    }
    document
}

const RAFT: &str = "raft";
const REPLACED: &str = "this node is in an older epoch: the cluster was promoted or recovered \
                        without it; use a node of the new cluster";
const EXIT_REPLACED: exit::Code = 1;
const EXIT_SEALED: exit::Code = 2;
const HEALTH_WAIT_MAX: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden;

    fn render(status: &NodeStatus, format: Format) -> Output {
        render_with(status, None, &Details::default(), format)
    }

    fn status(sealed: bool) -> NodeStatus {
        NodeStatus {
            initialized: true,
            sealed,
            threshold: 3,
            shares: 5,
            progress: u32::from(sealed),
            nonce: if sealed { "n-1".into() } else { String::new() },
            version: "0.1.0".into(),
            seal_type: "shamir".into(),
            seal_migration: false,
            cluster_name: "conclave".into(),
            cluster_id: "c-1".into(),
            node_id: 2,
            node_name: "n2".into(),
            leader_id: 1,
            leader_api_addr: "https://127.0.0.1:8200".into(),
            leader_cluster_addr: "127.0.0.1:8201".into(),
            term: 4,
            committed_index: 17,
            applied_index: 17,
            member_api_addrs: vec!["https://127.0.0.1:8200".into()],
            reason: String::new(),
        }
    }

    #[test]
    fn an_unsealed_node_exits_with_0() {
        let table = render(&status(false), Format::Table);
        assert_eq!(table.code, 0);
        golden("output/status.txt", &table.text);
        golden("output/status.json", &render(&status(false), Format::Json).text);
    }

    #[test]
    fn a_sealed_node_exits_with_2() {
        let table = render(&status(true), Format::Table);
        assert_eq!(table.code, 2);
        golden("output/status-sealed.txt", &table.text);
    }

    #[test]
    fn a_quarantined_node_shows_the_reason() {
        let reason = "a peer saw more of this node than its data directory holds; rejoin it";
        let status = NodeStatus { reason: reason.into(), ..status(true) };
        golden("output/status-out.txt", &render(&status, Format::Table).text);
        golden("output/status-out.json", &render(&status, Format::Json).text);
    }
}
