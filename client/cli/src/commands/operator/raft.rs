//! `conclave operator raft`: membership and snapshots under Vault's command names.

use std::time::Duration;

use clap::{Args, Subcommand};
use conclave_sdk::{Error, ErrorCode, Operator};
use serde_json::json;

use super::autopilot::Autopilot;
use super::members::List;
use super::snapshot::Snapshot;
use super::{member, peers};
use crate::{Context, Failure, Format, Output, Style, output};

#[derive(Debug, Subcommand)]
pub(crate) enum Raft {
    /// List cluster members
    ListPeers(List),
    /// Remove a member; its ID cannot be used again
    RemovePeer(member::Remove),
    /// Promote a non-voter to a voter
    Promote(member::Promote),
    /// Demote a voter to a permanent non-voter
    Demote(member::Demote),
    /// Join the node at -address to a cluster
    Join(Join),
    /// Save, verify and restore snapshots of the cluster
    #[command(subcommand)]
    Snapshot(Snapshot),
    /// Show cluster health, and configure promotion and dead server removal
    #[command(subcommand)]
    Autopilot(Autopilot),
}

#[derive(Debug, Args)]
pub(crate) struct Join {
    /// Token from `operator join-token`; without it the node uses its configured join secret
    #[arg(long, value_name = "TOKEN")]
    join_token: Option<String>,
    /// Cluster address of a member [default: from the join token]. A node with `retry_join`
    /// contacts only those peers
    #[arg(long, value_name = "HOST:PORT")]
    leader_cluster_addr: Option<String>,
    /// Join as a permanent non-voter
    #[arg(long)]
    non_voter: bool,
    /// Keep retrying for at least ten minutes while the cluster is unavailable
    #[arg(long)]
    retry: bool,
    #[command(flatten)]
    init_token: super::init_token::InitToken,
    /// Accepted for compatibility, like the next two; nodes authenticate with a shared secret
    #[arg(long, hide = true)]
    leader_ca_cert: Option<String>,
    #[arg(long, hide = true)]
    leader_client_cert: Option<String>,
    #[arg(long, hide = true)]
    leader_client_key: Option<String>,
    /// API URL of a member whose cluster port is its API port plus one
    #[arg(value_name = "URL", conflicts_with_all = ["join_token", "leader_cluster_addr"])]
    leader_api_addr: Option<String>,
}

impl Raft {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        match self {
            Self::ListPeers(list) if context.style == Style::Conclave => list.run(context).await,
            Self::ListPeers(_) => peers::list(context).await,
            Self::RemovePeer(remove) => remove.run(context).await,
            Self::Promote(promote) => promote.run(context).await,
            Self::Demote(demote) => demote.run(context).await,
            Self::Join(join) => join.run(context).await,
            Self::Snapshot(snapshot) => snapshot.run(context).await,
            Self::Autopilot(autopilot) => autopilot.run(context).await,
        }
    }
}

impl Join {
    async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let address = context.node_address()?;
        let operator = self.init_token.apply(context, context.client().await?)?.operator();
        let mut retries = if self.retry { RETRIES_MAX } else { 0 };
        while let Err(error) = self.send(&operator, &address).await {
            if retries == 0 || !is_transient(error.code(), error.data()) {
                return Err(error.into());
            }
            retries -= 1;
            std::thread::sleep(PAUSE);
        }
        let unused = [&self.leader_ca_cert, &self.leader_client_cert, &self.leader_client_key];
        let note = if unused.into_iter().any(Option::is_some) { NO_CERTIFICATES } else { "" };
        Ok(joined(context.style, format).with_notes(note))
    }

    async fn send(&self, operator: &Operator, address: &str) -> Result<(), Error> {
        if let Some(url) = &self.leader_api_addr {
            return operator.join_by_url(address, url, self.non_voter).await;
        }
        let token = self.join_token.as_deref().unwrap_or_default();
        let leader = self.leader_cluster_addr.as_deref().unwrap_or_default();
        operator.join(address, token, leader, self.non_voter).await
    }
}

/// Scripts for Vault search for `joined`.
fn joined(style: Style, format: Format) -> Output {
    match style {
        Style::Conclave => {
            Output::success(format, "The node has joined the cluster. Unseal it if it is sealed.")
        }
        _ if format.is_table() => Output::new(output::pairs([("Joined", "true".to_owned())])),
        _ => Output::document(format, &json!({ "joined": true })),
    }
}

/// Whether a failed join is worth retrying. An unavailable cluster and a permanent error share a
/// code, so the error data decides. A node that is busy or timed out has not contacted the cluster.
fn is_transient(code: Option<ErrorCode>, data: Option<&[u8]>) -> bool {
    data == Some(ErrorCode::JOIN_LATER)
        || matches!(code, Some(ErrorCode::Busy | ErrorCode::DeadlineExceeded))
}

const NO_CERTIFICATES: &str =
    "The -leader-* certificate flags are ignored: nodes authenticate with a shared secret.\n";
/// With the pauses, this is the TTL of a join token.
const RETRIES_MAX: u32 = 300;
const PAUSE: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vault_style_prints_joined() {
        assert_eq!(joined(Style::Vault, Format::Raw).text, "{\"joined\":true}\n");
        let table = joined(Style::Bao, Format::Table).text;
        assert!(table.contains("\nJoined    true"), "{table}");
    }

    #[test]
    fn only_transient_join_failures_are_retried() {
        for code in [ErrorCode::InvalidRequest, ErrorCode::Unavailable] {
            assert!(is_transient(Some(code), Some(ErrorCode::JOIN_LATER)));
            assert!(!is_transient(Some(code), None));
        }
        assert!(is_transient(Some(ErrorCode::Busy), None));
    }
}
