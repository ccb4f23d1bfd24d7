//! Gives the [`SplitMonitor`](conclave_promotion::SplitMonitor) this node's phase, keys and network.

use std::time::Duration;

use conclave_peer::{PromotionKey, exchange_notices};
use conclave_promotion::{NodeView, SplitHost};
use conclave_proto::v1;
use futures::future::BoxFuture;
use prost::Message as _;

use super::Replica;
use crate::peer::PeerDirectory as _;
use crate::phase::Phase;
use crate::tls::SpkiPin;

impl SplitHost for Replica {
    fn view(&self) -> Option<NodeView> {
        let (phase, mut view) = (self.base.phase(), NodeView::default());
        match &phase {
            Phase::Quarantined(_) => {
                let former = self.former.load_full().unwrap_or_default();
                ((view.lineage, view.members), view.fenced) = ((*former).clone(), true);
            }
            Phase::Uninitialized if self.identity().is_none() => view.fenced = true,
            _ => view = phase.store()?.promotion.view(),
        }
        view.labels = self.base.config.labels.to_bytes();
        Some(view)
    }

    fn now(&self) -> Duration {
        self.base.ports.clock.monotonic()
    }

    fn high_water_mark(&self, node_id: u64) -> Option<v1::LogId> {
        self.base.phase().store()?.promotion.high_water_mark(node_id)
    }

    fn last_contact(&self, node_id: u64) -> Option<Duration> {
        self.contacts.last_accepted(node_id)
    }

    fn prove(&self, promotion: &v1::PromotionRecord) -> Option<Vec<u8>> {
        Some(self.promotion_key()?.prove(&promotion.encode_to_vec()))
    }

    fn verify(&self, promotion: &v1::PromotionRecord, proof: &[u8]) -> bool {
        self.promotion_key().is_some_and(|key| key.verify(&promotion.encode_to_vec(), proof))
    }

    fn exchange<'a>(
        &'a self,
        peer: &'a v1::Member,
        notice: v1::SplitNotice,
        limit: Duration,
    ) -> BoxFuture<'a, Option<v1::SplitNotice>> {
        // A rehearsal inherits the members that production's earlier promotions have lost.
        let member = SpkiPin::from_bytes(&peer.spki_pin).and_then(|pin| self.member_by_pin(&pin));
        if member.is_none() && self.base.is_drill() {
            return Box::pin(std::future::ready(None));
        }
        let ports = &self.base.ports;
        let reply = Box::pin(exchange_notices(self.tls(), ports, peer, notice));
        Box::pin(async move { ports.within(limit, reply).await.ok()? })
    }
}

impl Replica {
    fn promotion_key(&self) -> Option<PromotionKey> {
        let Phase::Unsealed(running, core) = self.base.phase() else { return None };
        Some(PromotionKey::derive(&core.barrier().root_key(), &running.cluster_id))
    }
}
