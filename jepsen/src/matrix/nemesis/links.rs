//! Broken links that another member can bridge. They must not stop any node from serving.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context;

use super::{Fault, Injector};
use crate::matrix::history::{History, Kind, operations};
use crate::matrix::testbed::{node_name, poll};

impl Injector<'_> {
    /// Chooses a link from the leader, one to the leader, and one between followers in turn.
    pub(super) fn choose_link(&mut self, round: usize, leader: usize) -> Fault {
        let mut followers =
            Vec::from_iter((0..self.testbed.nodes.len()).filter(|it| *it != leader));
        followers.sort_by_cached_key(|_| self.random.next());
        let (one, two) = (followers[0], followers[1]);
        let (from, to) = [(leader, one), (one, leader), (one, two)][round % 3];
        Fault { round, leader, targets: vec![from], others: vec![to] }
    }

    pub(super) async fn relayed_link(&self, fault: &Fault) -> Option<String> {
        let node = fault.targets[0];
        let health = self.testbed.nodes[node].get(HEALTH).await.ok()?.json();
        let is_relayed = health["causes"].as_array()?.iter().any(|cause| cause == "relayed");
        is_relayed.then(|| format!("{} reports {}", node_name(node), health["reason"]))
    }

    /// Checks that every node is current, and that its writer and its reader complete new operations.
    pub(super) async fn check_availability(&self, history: &History) -> anyhow::Result<()> {
        let start = history.now();
        for (index, node) in self.testbed.nodes.iter().enumerate() {
            let serves = async || {
                let is_current = node.get(HEALTH).await.ok()?.status == 200;
                let events = history.since(start);
                let ends = operations(&events).map(|(_, end)| end).filter(|end| end.key.is_some());
                let served = ends.filter(|end| end.kind == Kind::Ok && end.node == Some(index + 1));
                let clients: BTreeSet<_> = served.map(|end| end.process).collect();
                (is_current && clients.len() >= 2).then_some(())
            };
            let served = Box::pin(poll(OUTAGE_MAX, "a read and a write", serves)).await;
            served.with_context(|| format!("{} is unavailable", node_name(index)))?;
        }
        Ok(())
    }
}

const HEALTH: &str = "sys/health?standbyok=true&cutoffcode=503";
/// Only detects an outage that lasts as long as the fault.
const OUTAGE_MAX: Duration = Duration::from_secs(30);
