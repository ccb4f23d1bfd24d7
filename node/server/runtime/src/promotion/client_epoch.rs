//! Keeps clients that have used a promoted or recovered cluster away from the one that it replaced.
//!
//! Responses carry `EPOCH:CLUSTER:MEMBER`, which clients send back. `EPOCH` is that of the latest
//! promotion or recovery; a restore does not count, because the old cluster can run one too.
//! `MEMBER` is the name of the oldest member. If that member is working in this node's cluster,
//! the client has seen a rehearsal, or a rival that has yielded.
//!
//! **A client's header affects only its own request.**

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwapOption;
use conclave_gateway::EpochVerdict;
use http::HeaderValue;

use crate::phase::Phase;

/// This node's epoch, as clients see it.
#[derive(Default)]
pub(crate) struct ClientEpoch {
    /// Spares the requests of most clusters the load of `current`.
    is_set: AtomicBool,
    current: ArcSwapOption<(u64, HeaderValue)>,
}

impl ClientEpoch {
    /// The header for responses; `None` if the cluster was never promoted or recovered.
    pub(crate) fn header(&self) -> Option<HeaderValue> {
        if !self.is_set.load(Ordering::Acquire) {
            return None;
        }
        self.current.load().as_ref().map(|current| current.1.clone())
    }

    /// Compares a client's header with this node's epoch.
    pub(crate) fn check(
        &self,
        seen: &HeaderValue,
        phase: impl FnOnce() -> Phase,
        is_working: impl FnOnce(&[u8]) -> bool,
    ) -> EpochVerdict {
        let current = self.current.load();
        if current.as_ref().is_some_and(|current| current.1 == *seen) {
            return EpochVerdict::Current;
        }
        let Some((epoch, cluster_id, member)) = parse(seen) else { return EpochVerdict::Void };
        let Phase::Unsealed(running, _) = phase() else { return EpochVerdict::Current };
        let is_same_cluster = cluster_id == running.cluster_id;
        if is_same_cluster && epoch <= current.as_ref().map_or(1, |current| current.0) {
            EpochVerdict::Current
        } else if !is_same_cluster || is_working(&member) {
            EpochVerdict::Void
        } else {
            EpochVerdict::Replaced
        }
    }

    pub(super) fn refresh(&self, phase: &Phase) {
        let current = phase.store().and_then(|store| {
            let (epoch, view) = (store.promotion.last_recovery()?.epoch, store.promotion.view());
            let member = hex::encode(&view.members.iter().min_by_key(|it| it.node_id)?.name);
            let header = format!("{epoch}:{}:{member}", hex::encode(store.cluster_id));
            Some(Arc::new((epoch, HeaderValue::try_from(header).ok()?)))
        });
        self.is_set.store(current.is_some(), Ordering::Release);
        self.current.store(current);
    }
}

fn parse(header: &HeaderValue) -> Option<(u64, Vec<u8>, Vec<u8>)> {
    let mut parts = header.to_str().ok()?.split(':');
    let (epoch, cluster_id) = (parts.next()?.parse().ok()?, hex::decode(parts.next()?).ok()?);
    Some((epoch, cluster_id, hex::decode(parts.next()?).ok()?))
}
