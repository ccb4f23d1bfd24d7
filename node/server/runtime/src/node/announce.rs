//! Members announce their configured addresses to each other.
//!
//! Every member dials the address that a peer announced last, so a member that moved is reachable
//! again even without a quorum. The leader also stores the addresses in the membership. A member is
//! identified by its pinned key, whatever its address.

use std::sync::Arc;
use std::time::Duration;

use conclave_proto::v1;
use conclave_raft::{PeerError, Raft, Target};
use conclave_seal::static_recipient;
use futures::future::join_all;

use super::Node;
use crate::peer::seal_challenge;

impl Node {
    /// Announces periodically until the node is dropped.
    pub(super) fn spawn_announcing(self: &Arc<Self>) {
        let (node, clock) = (Arc::downgrade(self), self.ports.clock.clone());
        let announcing = async move {
            let (mut report_at, mut agreed_rounds) = (Duration::ZERO, 0);
            while let Some(node) = node.upgrade() {
                let lagging = node.announce_once(&mut agreed_rounds).await;
                drop(node);
                if lagging.is_empty() {
                    report_at = clock.monotonic() + TRIAL_PATIENCE;
                } else if clock.monotonic() >= report_at {
                    report_at = clock.monotonic() + REPORT_INTERVAL;
                    tracing::warn!(
                        members = ?lagging,
                        "the seal is not replaced yet: these members have another seal or cannot use it"
                    );
                }
                clock.sleep(ANNOUNCE_INTERVAL).await;
            }
        };
        self.ports.spawn.spawn("announce", Box::pin(announcing));
    }

    /// One round. Returns the names of the members that hold up a seal migration.
    /// `agreed_rounds` counts the consecutive rounds in which none did.
    async fn announce_once(&self, agreed_rounds: &mut u32) -> Vec<String> {
        let agreed_before = std::mem::take(agreed_rounds);
        let phase = self.phase();
        let Some(opened) = phase.opened() else { return Vec::new() };
        let raft = phase.running().map(|running| running.raft.clone());
        let status = raft.as_ref().map(|raft| raft.status());
        let is_cut_off = !status.as_ref().is_some_and(|status| status.has_quorum);
        let mut members = match status {
            Some(status) => status.members.into_iter().map(|view| view.member).collect(),
            None => opened.applied_members(),
        };
        members.retain(|member| member.node_id != opened.node_id);
        let migration = self.pending_migration();
        let request = v1::AnnounceRequest {
            from: opened.node_id,
            cluster_addr: self.config.cluster_addr.to_string(),
            api_addr: self.config.api_addr.to_string(),
            wants_seal_key_fingerprint: false,
            seal_trial: migration.as_ref().map(|one| seal_challenge::into_reply(one.trial.clone())),
        };
        // The phase holds the keys and the open files, which must not wait for slow peers.
        drop(phase);
        let sent = members.iter().map(|member| self.announce_to(member, &request, is_cut_off));
        let replies = join_all(sent).await;
        if let Some(raft) = raft {
            store_addresses(&raft, &request).await;
        }
        let Some(migration) = migration else { return Vec::new() };
        let differs = |reply: &Result<v1::AnnounceReply, PeerError>| match reply {
            Ok(reply) => reply.seal_key_fingerprint[..] != migration.trial.cluster_id,
            // An older version, which knows no previous key.
            Err(PeerError::Refused { .. }) => true,
            Err(PeerError::Unreachable { .. }) => false,
        };
        let all_replied = replies.iter().all(Result::is_ok);
        let lagging = members.into_iter().zip(replies).filter(|(_, reply)| differs(reply));
        let lagging: Vec<_> = lagging.map(|(member, _)| member.name).collect();
        if lagging.is_empty() {
            *agreed_rounds = agreed_before.saturating_add(1);
            if all_replied || *agreed_rounds >= ROUNDS_UNTIL_DOWN {
                self.commit_migration(&migration).await;
            }
        }
        lagging
    }

    /// With `search`, a member that is unreachable is also looked for at the `retry_join` addresses:
    /// if all members moved at once, nothing else knows where they are.
    async fn announce_to(
        &self,
        member: &v1::Member,
        request: &v1::AnnounceRequest,
        search: bool,
    ) -> Result<v1::AnnounceReply, PeerError> {
        let target = Target { node_id: member.node_id, member: member.clone() };
        let reply = self.transport.announce(&target, request.clone()).await;
        if search && matches!(reply, Err(PeerError::Unreachable { .. })) {
            let addresses = self.retry_join_addresses();
            let attempt = |address| self.transport.announce_at(&target, address, request.clone());
            // The member that is found announces its own address in return.
            join_all(addresses.iter().map(String::as_str).map(attempt)).await;
        }
        reply
    }

    /// Handles the announcement of a member whose key the connection has proven.
    pub(super) fn on_announce(&self, request: v1::AnnounceRequest) -> v1::AnnounceReply {
        self.transport.set_address(request.from, &request.cluster_addr);
        let phase = self.phase();
        let fingerprint = match request.seal_trial.clone() {
            Some(trial) => seal_challenge::from_reply(trial).and_then(|trial| self.on_trial(trial)),
            // A leader of an older version compares static keys instead.
            None => {
                phase.opened().filter(|_| request.wants_seal_key_fingerprint).and_then(|opened| {
                    let own = static_recipient(&self.config.seal.to_provider()).ok()?;
                    Some(own.key.fingerprint(&opened.cluster_id))
                })
            }
        };
        if let Some(running) = phase.running().filter(|running| running.raft.leads()) {
            let raft = running.raft.clone();
            let storing = async move { store_addresses(&raft, &request).await };
            self.ports.spawn.spawn("member addresses", Box::pin(storing));
        }
        let seal_key_fingerprint = fingerprint.map(Vec::from).unwrap_or_default().into();
        v1::AnnounceReply { seal_key_fingerprint }
    }
}

/// As leader, stores announced addresses that differ from the membership.
async fn store_addresses(raft: &Raft, announced: &v1::AnnounceRequest) {
    let v1::AnnounceRequest { from, cluster_addr, api_addr, .. } = announced;
    let status = raft.status();
    let moved = status.members.iter().map(|view| &view.member).find(|member| {
        member.node_id == *from
            && (member.cluster_addr != *cluster_addr || member.api_addr != *api_addr)
    });
    let Some(member) = moved.filter(|_| status.is_leader) else { return };
    match raft.set_addresses(*from, cluster_addr.clone(), api_addr.clone()).await {
        Ok(()) => {
            tracing::info!(name = member.name, cluster_addr, api_addr, "member addresses changed");
        }
        Err(error) => tracing::debug!(%error, name = member.name, "addresses not changed yet"),
    }
}

/// A member that misses fewer announcements may be running with the old key, and only be slow.
const ROUNDS_UNTIL_DOWN: u32 = 10;
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);
/// Members decrypt a seal trial in the background, so their first replies are no cause for a warning.
const TRIAL_PATIENCE: Duration = Duration::from_secs(4);
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
