//! The membership lookups that the peer listener uses to authenticate connections.

use std::sync::Arc;

use conclave_proto::v1;
use conclave_raft::{RaftStatus, was_removed};

use super::Replica;
use crate::peer::PeerDirectory;
use crate::running::Running;
use crate::tls::SpkiPin;

impl PeerDirectory for Replica {
    fn member_by_pin(&self, pin: &SpkiPin) -> Option<u64> {
        let (phase, pin) = (self.base.phase(), pin.as_bytes().as_slice());
        let has_pin = |member: &v1::Member| member.spki_pin == pin;
        let Some(running) = phase.running() else {
            let members = phase.store()?.applied_members();
            return members.into_iter().find(has_pin).map(|member| member.node_id);
        };
        // While a new member replays the log, the log may list its peers under earlier IDs.
        self.find_join_member(running, has_pin).or_else(|| running.raft.member_by_pin(pin))
    }

    fn is_member(&self, node_id: u64) -> bool {
        let phase = self.base.phase();
        let has_id = |member: &v1::Member| member.node_id == node_id;
        let Some(running) = phase.running() else {
            return phase.store().is_some_and(|store| store.applied_members().iter().any(has_id));
        };
        running.raft.status().members.iter().any(|view| has_id(&view.member))
            || self.find_join_member(running, has_id).is_some()
    }

    fn is_removed(&self, node_id: u64) -> bool {
        let phase = self.base.phase();
        let Some(store) = phase.store() else { return false };
        was_removed(store.state.applied().membership.as_ref(), node_id)
    }

    fn accepts_only_members(&self) -> bool {
        self.base.is_drill()
    }
}

impl Replica {
    /// Accepts the members listed in a join response as peers, until the log has caught up.
    pub(crate) fn set_join_members(&self, members: Vec<v1::Member>) {
        self.join_members.store(Arc::new(members));
    }

    /// Closes the connections to nodes that are no longer members.
    pub(crate) fn disconnect_former_members(&self, status: &RaftStatus) {
        let members: Vec<_> = status.members.iter().map(|view| view.member.node_id).collect();
        if !members.is_empty() {
            self.transport.retain(&members);
        }
    }

    /// Finds a member in the join response. Discards the response once the Raft membership includes
    /// this node, because the membership is then more recent.
    fn find_join_member(
        &self,
        running: &Running,
        is_wanted: impl Fn(&v1::Member) -> bool,
    ) -> Option<u64> {
        let listed = self.join_members.load();
        let member = listed.iter().find(|member| is_wanted(member))?;
        let members = running.raft.status().members;
        if members.iter().any(|view| view.member.node_id == running.node_id) {
            self.join_members.store(Arc::default());
            return None;
        }
        Some(member.node_id)
    }
}
