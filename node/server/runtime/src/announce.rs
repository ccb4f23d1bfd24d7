//! Members announce their configured addresses to each other.
//!
//! Every member dials the address that a peer announced last, so a member that moved is reachable
//! again even without a quorum. The leader also stores the addresses in the membership. A member is
//! identified by its pinned TLS key, whatever its address.
//!
//! Announcements also carry IP addresses, so a member that keeps its name but moves is found
//! without DNS. See [`crate::contacts`].

use std::sync::Arc;
use std::time::Duration;

use conclave_proto::v1;
use conclave_raft::{PeerError, Raft, Target};
use conclave_seal::static_recipient;
use futures::future::join_all;

use crate::base::Base;
use crate::contacts::Contacts;
use crate::peer::{Announcement, Sighting, TonicTransport, seal_challenge};
use crate::phase::Phase;
use crate::seal_migration::SealMigrator;
use crate::topology::Topology;

/// Sends and receives announcements. During a seal migration they also carry a *trial*: a test
/// record that each member must decrypt with the new seals before the leader commits the migration.
pub(crate) struct Announcer {
    base: Arc<Base>,
    topology: Arc<Topology>,
    transport: Arc<TonicTransport>,
    contacts: Arc<Contacts>,
    migrator: Arc<SealMigrator>,
}

/// The progress of a seal migration's trial, kept between rounds.
#[derive(Default)]
struct TrialProgress {
    /// Consecutive rounds of announcements in which every reachable member had decrypted the test
    /// record.
    agreed_rounds: u32,
    warning_due: Duration,
}

impl Announcer {
    pub(crate) fn new(
        base: &Arc<Base>,
        topology: &Arc<Topology>,
        transport: &Arc<TonicTransport>,
        contacts: &Arc<Contacts>,
        migrator: &Arc<SealMigrator>,
    ) -> Arc<Self> {
        Arc::new(Self {
            base: base.clone(),
            topology: topology.clone(),
            transport: transport.clone(),
            contacts: contacts.clone(),
            migrator: migrator.clone(),
        })
    }

    pub(crate) fn spawn(self: &Arc<Self>) {
        let trial = TrialProgress::default();
        self.base.spawn_periodic("announce", self, ANNOUNCE_INTERVAL, trial, |this, trial| {
            Box::pin(this.run_round(trial))
        });
    }

    async fn run_round(&self, trial: &mut TrialProgress) {
        let lagging = self.announce_to_all(&mut trial.agreed_rounds).await;
        let now = self.base.ports.clock.monotonic();
        if lagging.is_empty() {
            trial.warning_due = now + TRIAL_GRACE;
        } else if now >= trial.warning_due {
            trial.warning_due = now + WARNING_INTERVAL;
            tracing::warn!(
                members = ?lagging,
                "the seal is not replaced yet: these members have another seal or cannot use it"
            );
        }
    }

    /// Announces this node's addresses to every member. Returns the names of those that block a
    /// pending seal migration, and commits the migration if there are none.
    async fn announce_to_all(&self, agreed_rounds: &mut u32) -> Vec<String> {
        let agreed_before = std::mem::take(agreed_rounds);
        let phase = self.base.phase();
        let Some(store) = phase.store() else { return Vec::new() };
        let raft = phase.running().map(|running| running.raft.clone());
        let is_cut_off = !raft.as_ref().is_some_and(|raft| raft.status().has_quorum);
        let peers = peers(&phase);
        let migration = self.migrator.pending();
        let request = v1::AnnounceRequest {
            seal_trial: migration.as_ref().map(|one| seal_challenge::into_reply(one.trial.clone())),
            ..self.announcement(store.node_id)
        };
        // `phase` keeps the keys and open files alive, so release it before waiting for peers.
        drop(phase);
        self.contacts.update(&peers);
        // A tiebreaker has no seal, so it takes no part in a trial.
        let has_seal = |peer: &Target| !self.topology.labels(peer.node_id).tiebreaker;
        let plain = self.announcement(request.from);
        let sent = peers.iter().map(|peer| {
            self.announce_to(peer, if has_seal(peer) { &request } else { &plain }, is_cut_off)
        });
        let replies = join_all(sent).await;
        if let Some(raft) = raft {
            store_addresses(&raft, &request).await;
        }
        let Some(migration) = migration else { return Vec::new() };
        let differs = |reply: &Result<v1::AnnounceReply, PeerError>| match reply {
            Ok(reply) => reply.seal_key_fingerprint[..] != migration.trial.cluster_id,
            // A version too old for this check refuses the call, and blocks the migration.
            Err(PeerError::Refused { .. }) => true,
            Err(PeerError::Unreachable { .. }) => false,
        };
        let all_replied = replies.iter().all(Result::is_ok);
        let lagging =
            peers.into_iter().zip(replies).filter(|(peer, reply)| has_seal(peer) && differs(reply));
        let lagging: Vec<_> = lagging.map(|(peer, _)| peer.member.name).collect();
        if lagging.is_empty() {
            *agreed_rounds = agreed_before.saturating_add(1);
            if all_replied || *agreed_rounds >= ROUNDS_UNTIL_DOWN {
                self.migrator.commit(&migration).await;
            }
        }
        lagging
    }

    fn announcement(&self, from: u64) -> v1::AnnounceRequest {
        v1::AnnounceRequest {
            from,
            cluster_addr: self.base.config.cluster_addr.to_string(),
            api_addr: self.base.config.api_addr.to_string(),
            ..Default::default()
        }
    }

    /// Sends one announcement. If the member is unreachable and `search` is set, also tries the
    /// `retry_join` addresses, the only way to find it after all members have moved at once.
    async fn announce_to(
        &self,
        target: &Target,
        request: &v1::AnnounceRequest,
        search: bool,
    ) -> Result<v1::AnnounceReply, PeerError> {
        let mut announcement = Announcement::from(request.clone());
        announcement.reached = self.contacts.reached();
        let reply = self.transport.send_announcement(target, announcement).await;
        self.contacts.record_reply(target.node_id, &reply, self.base.ports.clock.monotonic());
        // On a rehearsal, those addresses may lead to the member's original, which has the same key.
        if search && matches!(reply, Err(PeerError::Unreachable { .. })) && !self.base.is_drill() {
            let addresses = self.base.retry_join_addresses();
            let attempt = |address| self.transport.announce_at(target, address, request.clone());
            // The member that is found announces its own address in return.
            join_all(addresses.iter().map(String::as_str).map(attempt)).await;
        }
        reply
    }

    /// Handles an announcement from an authenticated member.
    pub(crate) fn on_announce(&self, request: v1::AnnounceRequest) -> v1::AnnounceReply {
        self.transport.set_address(request.from, &request.cluster_addr);
        let phase = self.base.phase();
        let fingerprint = match request.seal_trial.clone() {
            Some(trial) => {
                seal_challenge::from_reply(trial).and_then(|trial| self.migrator.on_trial(trial))
            }
            // An older leader sends no test record, and requests the static key's fingerprint
            // instead.
            None => {
                phase.store().filter(|_| request.wants_seal_key_fingerprint).and_then(|store| {
                    let own = static_recipient(&self.base.config.seal.to_provider()).ok()?;
                    Some(own.key.fingerprint(&store.cluster_id))
                })
            }
        };
        if let Some(running) = phase.running().filter(|running| running.raft.leads()) {
            let raft = running.raft.clone();
            let storing = async move { store_addresses(&raft, &request).await };
            self.base.ports.spawn.spawn("member addresses", Box::pin(storing));
        }
        let seal_key_fingerprint = fingerprint.map(Vec::from).unwrap_or_default().into();
        v1::AnnounceReply { seal_key_fingerprint }
    }

    /// Records where an announcement came from. A sender that this node has not reached gets one in
    /// return, so that it need not wait for the next round to become ready.
    pub(crate) fn on_sighting(self: &Arc<Self>, sighting: &Sighting) {
        let phase = self.base.phase();
        let (Some(store), peers) = (phase.store(), peers(&phase)) else { return };
        self.contacts.record_sighting(sighting, &peers);
        let sender = peers.into_iter().find(|peer| peer.node_id == sighting.from);
        if let Some(sender) = sender.filter(|_| !self.contacts.reached().contains(&sighting.from)) {
            let (this, request) = (self.clone(), self.announcement(store.node_id));
            let announcing = async move { drop(this.announce_to(&sender, &request, false).await) };
            self.base.ports.spawn.spawn_contained("announcement", Box::pin(announcing));
        }
    }
}

/// The other members, according to Raft or, before it starts, the applied state.
fn peers(phase: &Phase) -> Vec<Target> {
    let Some(store) = phase.store() else { return Vec::new() };
    let members = match phase.running() {
        Some(running) => {
            running.raft.status().members.into_iter().map(|view| view.member).collect()
        }
        None => store.applied_members(),
    };
    let others = members.into_iter().filter(|member| member.node_id != store.node_id);
    others.map(|member| Target { node_id: member.node_id, member }).collect()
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

/// A seal migration waits this many rounds for an unreachable member, which may only be slow and
/// still use the old seal.
const ROUNDS_UNTIL_DOWN: u32 = 10;
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before a warning about a blocked seal migration. Members need time to decrypt the test
/// record in the background.
const TRIAL_GRACE: Duration = Duration::from_secs(4);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
