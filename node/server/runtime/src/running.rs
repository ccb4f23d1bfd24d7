//! The part of a node that needs no key: Raft on an open store. It runs whether or not the node is
//! sealed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context;
use conclave_barrier::SealRecord;
use conclave_barrier::ledger::Ledger as _;
use conclave_core::{Error, ErrorCode};
use conclave_proto::v1::{self, entry::Payload};
use conclave_raft::{Raft, Target};
use conclave_store::log::{Log, LogState};
use conclave_store::state::State;

use crate::data_dir::MemberStore;
use crate::errors::from_barrier;
use crate::ledger::{RaftLedger, view_of};

/// A member whose Raft node is running.
pub(crate) struct Running {
    pub(crate) cluster_id: [u8; 16],
    pub(crate) node_id: u64,
    pub(crate) raft: Raft,
    pub(crate) state: State,
    pub(crate) ledger: Arc<RaftLedger>,
    pub(crate) store: Arc<MemberStore>,
    /// Whether the log had a command when Raft started, even if it is not applied yet.
    had_commands: bool,
    awaits_handshake: AtomicBool,
}

impl Running {
    pub(crate) async fn start(store: Arc<MemberStore>) -> anyhow::Result<Arc<Self>> {
        let (config, parts) = store.raft_arguments();
        let had_commands = has_commands(&parts.log);
        let raft = conclave_raft::start(config, parts).await.context("cannot start Raft")?;
        let state = store.state.clone();
        let ledger =
            Arc::new(RaftLedger::new(raft.clone(), state.clone()).with_space(store.space.clone()));
        let (cluster_id, node_id) = (store.cluster_id, store.node_id);
        Ok(Arc::new(Self {
            cluster_id,
            node_id,
            raft,
            state,
            ledger,
            store,
            had_commands,
            awaits_handshake: false.into(),
        }))
    }

    /// Whether Raft started before the start-up handshake passed. **It must receive no message from
    /// a peer meanwhile**, because the disk may have lost votes and acknowledged entries.
    pub(crate) fn awaits_handshake(&self) -> bool {
        self.awaits_handshake.load(Ordering::Acquire)
    }

    pub(crate) fn set_awaits_handshake(&self, awaits: bool) {
        self.awaits_handshake.store(awaits, Ordering::Release);
    }

    /// Stops Raft, and then closes the store.
    pub(crate) async fn stop(&self) {
        self.raft.shutdown().await;
        self.store.close();
    }

    /// The leader, if it is known and is not this node.
    pub(crate) fn remote_leader(&self) -> Option<Target> {
        let status = self.raft.status();
        let leader_id = status.leader_id?;
        status
            .members
            .iter()
            .find(|view| view.member.node_id == leader_id && leader_id != status.node_id)
            .map(|view| Target { node_id: leader_id, member: view.member.clone() })
    }

    /// The membership in the applied state, which is committed, unlike the one in Raft's status.
    pub(crate) fn applied_membership(&self) -> v1::Membership {
        self.state.applied().membership.and_then(|stored| stored.membership).unwrap_or_default()
    }

    /// A member's name for the audit log, or its ID if it is unknown.
    pub(crate) fn member_name(&self, node_id: u64) -> String {
        let members = self.raft.status().members;
        let found = members.into_iter().find(|view| view.member.node_id == node_id);
        found.map_or_else(|| node_id.to_string(), |view| view.member.name)
    }

    /// The seal record in this node's applied state.
    pub(crate) fn seal_record(&self) -> Result<SealRecord, Error> {
        let view = self.ledger.view();
        conclave_barrier::seal_record(view.as_ref()).map_err(from_barrier)?.ok_or_else(|| {
            Error::new(
                ErrorCode::Unavailable,
                "this node has not received the cluster's state yet; try again once it has caught up",
            )
        })
    }

    /// Whether the seal record is still only in this node's log, because the state is being rebuilt.
    pub(crate) fn is_replaying_seal_record(&self) -> bool {
        self.had_commands && self.lacks_seal_record()
    }

    /// Whether this node began to create a cluster, but stopped before it committed the
    /// initializing log entry. No shares or tokens were issued, so initialization may start again.
    ///
    /// The state alone does not show this, because it may be empty until the log is replayed.
    pub(crate) fn is_half_initialized(&self) -> bool {
        self.node_id == FIRST_NODE_ID
            && !self.had_commands
            && self.raft.status().members.len() <= 1
            && self.lacks_seal_record()
    }

    fn lacks_seal_record(&self) -> bool {
        matches!(conclave_barrier::seal_record(self.ledger.view().as_ref()), Ok(None))
    }
}

/// The seal record in the state of a node whose Raft has not started.
pub(crate) fn applied_seal_record(store: &MemberStore) -> Option<SealRecord> {
    conclave_barrier::seal_record(&*view_of(&store.state)).ok()?
}

/// Whether the log has a command, or may have one in an entry that cannot be read. A cluster's first
/// command initializes it.
fn has_commands(log: &Log) -> bool {
    let LogState { purged, last } = log.state();
    let after = |id: Option<v1::LogId>| id.map_or(0, |id| id.index + 1);
    let is_command = |entry: &v1::Entry| matches!(entry.payload, Some(Payload::Command(_)));
    (after(purged)..after(last))
        .any(|index| log.read(index..index + 1, 0).map_or(true, |it| it.iter().any(is_command)))
}

/// The ID of the node that creates a cluster. Later IDs are log indexes, which are always higher.
pub(crate) const FIRST_NODE_ID: u64 = 1;
