//! Which members this node exchanges announcements with, and at which IP addresses.
//!
//! The addresses of members that advertise a name are saved in the data directory. A restarted
//! node then finds its peers even if DNS is down, or still returns the addresses of their old pods.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use conclave_proto::v1;
use conclave_raft::{PeerError, Target};

use crate::files::write_private;
use crate::peer::{Sighting, TonicTransport};

/// Records the outcomes of announcements, and passes the addresses in them to the transport.
pub(crate) struct Contacts {
    transport: Arc<TonicTransport>,
    file: PathBuf,
    /// The content of `file`.
    saved: Mutex<BTreeMap<u64, SocketAddr>>,
    links: Mutex<Links>,
}

/// The link to each member, by node ID.
#[derive(Default)]
struct Links(BTreeMap<u64, Link>);

#[derive(Default)]
struct Link {
    /// Whether the member responded to this node's last announcement.
    is_reached: bool,
    /// Whether that response was a refusal. Such a member is quarantined or too old to announce.
    refuses: bool,
    /// The monotonic time at which it last accepted an announcement.
    accepted_at: Option<Duration>,
    /// Whether an announcement has arrived from the member since this node started.
    has_announced: bool,
    /// The members that it reaches, if its last announcement listed them.
    reached: Option<BTreeSet<u64>>,
}

impl Contacts {
    pub(crate) fn new(data_dir: &Path, transport: &Arc<TonicTransport>) -> Arc<Self> {
        let file = data_dir.join(FILE);
        // The addresses are only hints, so a missing or damaged file is no error.
        let saved = std::fs::read(&file).ok().and_then(|json| serde_json::from_slice(&json).ok());
        let saved = Mutex::new(saved.unwrap_or_default());
        Arc::new(Self { transport: transport.clone(), file, saved, links: Mutex::default() })
    }

    /// The members that responded to this node's last announcement.
    pub(crate) fn reached(&self) -> Vec<u64> {
        self.links().0.iter().filter(|(_, link)| link.is_reached).map(|(id, _)| *id).collect()
    }

    /// Whether this node's last announcement to a member was refused or lost.
    pub(crate) fn has_failed(&self, node_id: u64) -> bool {
        self.links().0.get(&node_id).is_some_and(|link| link.refuses || !link.is_reached)
    }

    /// When a member last accepted an announcement, which it does only from its own members.
    pub(crate) fn last_accepted(&self, node_id: u64) -> Option<Duration> {
        self.links().0.get(&node_id)?.accepted_at
    }

    /// Whether `own` could form a quorum with the other `voters` if `leader` stopped: it has
    /// connected in both directions with every voter, except those that the leader cannot reach.
    pub(crate) fn is_connected(&self, own: u64, leader: u64, voters: &[u64]) -> bool {
        // A link that the leader relays would stop with it.
        let relays = self.transport.relays();
        voters.iter().all(|id| relays.get(id) != Some(&leader))
            && self.links().is_connected(own, leader, voters)
    }

    pub(crate) fn record_reply(
        &self,
        node_id: u64,
        reply: &Result<v1::AnnounceReply, PeerError>,
        now: Duration,
    ) {
        let mut links = self.links();
        let link = links.0.entry(node_id).or_default();
        link.refuses = matches!(reply, Err(PeerError::Refused { .. }));
        link.is_reached = reply.is_ok() || link.refuses;
        link.accepted_at = reply.is_ok().then_some(now).or(link.accepted_at);
    }

    /// Records an announcement from one of `peers`.
    pub(crate) fn record_sighting(&self, sighting: &Sighting, peers: &[Target]) {
        for peer in peers {
            let listed = || sighting.reached.as_ref()?.get(&peer.node_id).copied();
            let address = if peer.node_id == sighting.from { sighting.address } else { listed() };
            if let Some(address) = address {
                self.transport.add_hint(peer, address);
            }
        }
        let mut links = self.links();
        let link = links.0.entry(sighting.from).or_default();
        link.has_announced = true;
        link.reached = sighting.reached.as_ref().map(|list| list.keys().copied().collect());
    }

    /// Offers the saved addresses of the peers that have not been found yet, saves those of the
    /// others, and forgets former members.
    pub(crate) fn update(&self, peers: &[Target]) {
        self.links().0.retain(|id, _| peers.iter().any(|peer| peer.node_id == *id));
        let mut saved = self.saved.lock().expect("no code panics while it holds this");
        let locate = |peer: &Target| {
            let address = self.transport.address_of(peer.node_id).or_else(|| {
                let address = *saved.get(&peer.node_id)?;
                self.transport.add_hint(peer, address);
                Some(address)
            });
            Some((peer.node_id, address?))
        };
        let has_name = |peer: &&Target| peer.member.cluster_addr.parse::<SocketAddr>().is_err();
        let current: BTreeMap<_, _> = peers.iter().filter(has_name).filter_map(locate).collect();
        // A node that is rebuilding its state knows no peers yet.
        if current == *saved || peers.is_empty() {
            return;
        }
        *saved = current;
        let json = serde_json::to_vec(&*saved).map_err(anyhow::Error::from);
        if let Err(error) = json.and_then(|json| write_private(&self.file, &json)) {
            tracing::warn!("cannot save the peers' addresses: {error:#}");
        }
    }

    fn links(&self) -> MutexGuard<'_, Links> {
        self.links.lock().expect("no code panics while it holds this")
    }
}

impl Links {
    fn is_connected(&self, own: u64, leader: u64, voters: &[u64]) -> bool {
        // A list without this node may predate its start. If two voters start together, the one
        // that is listed later then waits for the other.
        let listed = self.0.get(&leader).and_then(|link| link.reached.as_ref());
        let listed = listed.filter(|listed| listed.contains(&own));
        let is_down = |id: &u64| *id != leader && listed.is_some_and(|ids| !ids.contains(id));
        let is_mutual = |link: &Link| link.refuses || (link.is_reached && link.has_announced);
        voters.iter().all(|id| *id == own || is_down(id) || self.0.get(id).is_some_and(is_mutual))
    }
}

const FILE: &str = "peer-addresses";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_must_connect_both_ways_with_every_voter_that_the_leader_reaches() {
        let link =
            |is_reached, has_announced| Link { is_reached, has_announced, ..Link::default() };
        let (all, without_3, neither) = (Some(&[2, 3][..]), Some(&[2][..]), Some(&[][..]));
        for (case, leader_reaches, third, expected) in [
            ("all are connected", all, link(true, true), true),
            ("its address is outdated here", all, link(false, true), false),
            ("this address is outdated there", all, link(true, false), false),
            ("it is down", without_3, link(false, false), true),
            ("the list is too early", neither, link(false, false), false),
            ("an old leader, all connected", None, link(true, true), true),
            ("an old leader, it may be up", None, link(false, false), false),
            ("it is too old to announce", None, Link { refuses: true, ..link(true, false) }, true),
        ] {
            let reached = leader_reaches.map(|ids| ids.iter().copied().collect());
            let links = Links([(1, Link { reached, ..link(true, true) }), (3, third)].into());
            assert_eq!(links.is_connected(2, 1, &[1, 2, 3]), expected, "{case}");
        }
    }
}
