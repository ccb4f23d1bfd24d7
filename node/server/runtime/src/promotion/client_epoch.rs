//! Keeps clients that have used a promoted or recovered cluster away from the one that it replaced.
//!
//! Responses carry `EPOCH:CLUSTER:MEMBER`, which clients send back. `EPOCH` is that of the latest
//! promotion or recovery; a restore does not count, because the old cluster can run one too.
//! `MEMBER` is a hash for the oldest member. If that member is working in this node's cluster,
//! the client has seen an unmarked rehearsal, or a rival that has yielded.
//!
//! A client cannot tell which cluster an address belongs to, so it sends a list of all that it has
//! seen, with each `CLUSTER` hashed.
//!
//! **A client's header affects only its own request.**

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwapOption;
use conclave_gateway::EpochVerdict;
use http::HeaderValue;
use ring::digest::{SHA256, digest};

use crate::base::Base;
use crate::phase::Phase;

/// This node's epoch, as clients see it.
#[derive(Default)]
pub(crate) struct ClientEpoch {
    /// Spares the requests of most clusters the load of `current`.
    is_set: AtomicBool,
    has_rival: AtomicBool,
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
        let own_epoch = self.current.load().as_ref().map_or(1, |current| current.0);
        let entries = seen.to_str().unwrap_or_default().split(',').filter_map(parse);
        let mut newer = entries.filter(|entry| entry.0 > own_epoch).peekable();
        if newer.peek().is_none() {
            return EpochVerdict::Current;
        }
        let Phase::Unsealed(running, _) = phase() else { return EpochVerdict::Current };
        let cluster = hex::encode(running.cluster_id);
        let hashed = hash(&cluster);
        let Some((epoch, _, member)) = newer.find(|it| it.1 == hashed || it.1 == cluster) else {
            return EpochVerdict::Current;
        };
        // This node may have entered the epoch since the last refresh.
        if running.store.promotion.last_recovery().is_some_and(|last| last.epoch >= epoch) {
            return EpochVerdict::Current;
        }
        let mut members = running.raft.status().members.into_iter().map(|view| view.member);
        let oldest = members.find(|it| hash_member(&cluster, &it.name) == member);
        if oldest.is_some_and(|it| it.node_id == running.node_id || is_working(it.name.as_bytes()))
        {
            let void = HeaderValue::try_from(format!("{epoch}:{cluster}:{member}"));
            return void.map_or(EpochVerdict::Current, EpochVerdict::Void);
        }
        EpochVerdict::Replaced
    }

    pub(crate) fn has_rival(&self) -> bool {
        self.has_rival.load(Ordering::Relaxed)
    }

    pub(super) fn set_rival(&self, has_rival: bool) {
        self.has_rival.store(has_rival, Ordering::Relaxed);
    }

    /// A marked rehearsal shows no epoch, or its clients would refuse production.
    pub(super) fn refresh(&self, base: &Base) {
        let current = base.phase().store().and_then(|store| {
            // The mark is applied before the epoch, so it must be read after it.
            let epoch = store.promotion.last_recovery().filter(|_| !base.is_drill())?.epoch;
            let view = store.promotion.view();
            let cluster = hex::encode(store.cluster_id);
            let oldest = view.members.iter().min_by_key(|it| it.node_id)?;
            let header = format!("{epoch}:{cluster}:{}", hash_member(&cluster, &oldest.name));
            Some(Arc::new((epoch, HeaderValue::try_from(header).ok()?)))
        });
        self.is_set.store(current.is_some(), Ordering::Release);
        self.current.store(current);
    }
}

fn parse(entry: &str) -> Option<(u64, &str, &str)> {
    let mut parts = entry.trim().splitn(3, ':');
    Some((parts.next()?.parse().ok()?, parts.next()?, parts.next()?))
}

fn hash_member(cluster: &str, name: &str) -> String {
    hash(&format!("{cluster}:{name}"))
}

/// The SDK hashes cluster IDs in the same way.
fn hash(text: &str) -> String {
    hex::encode(&digest(&SHA256, text.as_bytes()).as_ref()[..8])
}
