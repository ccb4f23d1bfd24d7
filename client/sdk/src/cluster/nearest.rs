//! Finds the nearest healthy nodes by measuring the round trip to each.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use conclave_proto::v1::NodeStatusRequest;
use conclave_proto::v1::operator_client::OperatorClient;
use tokio::sync::mpsc;

use super::{Choice, Cluster, STATUS_TIMEOUT, State};
use crate::address::Address;
use crate::channel::Channel;
use crate::runtime;

/// The latest measurement of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Distance {
    /// It has not responded yet, has failed since, or serves no reads.
    Unknown,
    /// It does not report whether it serves reads: an older version, or one behind an HTTP proxy.
    Unreported,
    Measured {
        round_trip: Duration,
        reads_locally: bool,
    },
}

impl Cluster {
    /// Measures the nodes until the cluster is dropped. Returns once the first one serves reads or
    /// all have failed, so a distant or dead node delays nobody.
    pub(crate) async fn start_measuring(self: &Arc<Self>) {
        self.measure_all().recv().await;
        let cluster = Arc::downgrade(self);
        runtime::spawn(async move {
            loop {
                runtime::sleep(INTERVAL).await;
                let Some(cluster) = cluster.upgrade() else { return };
                cluster.measure_all();
                cluster.check_currency();
            }
        });
    }

    /// Whether one of the nearest nodes serves reads from its own state.
    pub(crate) fn nearest_reads_locally(&self) -> bool {
        let state = self.lock();
        state.nearest(&[], runtime::now()).into_iter().any(|address| {
            matches!(state.nodes[address].distance, Distance::Measured { reads_locally: true, .. })
        })
    }

    fn measure_all(self: &Arc<Self>) -> mpsc::Receiver<()> {
        let (responded, first) = mpsc::channel(1);
        let state = self.lock();
        for (address, node) in state.nodes.iter().filter(|_| state.nodes.len() > 1) {
            let choice = Choice { address: address.clone(), channel: node.channels[0].clone() };
            runtime::spawn(measure(Arc::downgrade(self), choice, responded.clone()));
        }
        first
    }
}

impl State {
    /// The healthy nodes outside `tried` that are about as near as the nearest of them. It is empty
    /// unless all nodes can be compared, so that the first upgraded node does not get every read.
    pub(super) fn nearest(&self, tried: &[Address], now: Instant) -> Vec<&Address> {
        if self.nodes.values().any(|node| node.distance == Distance::Unreported) {
            return Vec::new();
        }
        let is_eligible = self.eligibility(tried, now);
        let measured = self.nodes.iter().filter_map(|(address, node)| {
            let Distance::Measured { round_trip, .. } = node.distance else { return None };
            (is_eligible(address) && !tried.contains(address)).then_some((address, round_trip))
        });
        let limit = measured.clone().map(|(_, time)| time).min().unwrap_or_default() + WINDOW;
        measured.filter(|(_, time)| *time <= limit).map(|(address, _)| address).collect()
    }
}

/// Keeps the shortest of a few round trips, because the first may include a handshake.
async fn measure(cluster: Weak<Cluster>, choice: Choice, responded: mpsc::Sender<()>) {
    let mut shortest = Duration::MAX;
    for sample in 1..=SAMPLES {
        let mut distance = probe(&choice.channel).await;
        let mut is_last = true;
        if let Distance::Measured { round_trip, .. } = &mut distance {
            shortest = shortest.min(*round_trip);
            // Within the window, a shorter time would change nothing for this node.
            (*round_trip, is_last) = (shortest, sample == SAMPLES || shortest <= WINDOW);
        }
        let Some(cluster) = cluster.upgrade() else { return };
        if let Some(node) = cluster.lock().nodes.get_mut(&choice.address)
            && (is_last || node.distance == Distance::Unknown)
        {
            node.distance = distance;
        }
        if distance != Distance::Unknown {
            // Only the first response is awaited.
            let _ = responded.try_send(());
        }
        if is_last {
            return;
        }
    }
}

async fn probe(channel: &Channel) -> Distance {
    if channel.uses_http() {
        return Distance::Unreported;
    }
    let (mut client, sent) = (OperatorClient::new(channel.clone()), runtime::now());
    let status = runtime::within(STATUS_TIMEOUT, client.status(NodeStatusRequest {})).await;
    let round_trip = runtime::now() - sent;
    let Some(Ok(status)) = status else { return Distance::Unknown };
    match status.metadata().get("x-conclave-reads") {
        None => Distance::Unreported,
        Some(reads) if reads == "none" => Distance::Unknown,
        Some(reads) => Distance::Measured { round_trip, reads_locally: reads == "local" },
    }
}

/// Nodes within this much of the shortest round trip share the reads. It spans the zones of a
/// region, but not two regions.
const WINDOW: Duration = Duration::from_millis(10);
const INTERVAL: Duration = Duration::from_secs(10);
const SAMPLES: u32 = 3;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, ConnectOptions};

    #[tokio::test]
    async fn reads_stay_near_until_the_near_nodes_fail() {
        let config = Config::new(["http://a:1", "http://b:1", "http://c:1"]);
        let cluster = Cluster::new(&config, ConnectOptions::default()).unwrap();
        let (all, now) = (cluster.addresses().0, runtime::now());
        for (node, ms) in cluster.lock().nodes.values_mut().zip([80, 1, 4]) {
            node.distance =
                Distance::Measured { round_trip: Duration::from_millis(ms), reads_locally: false };
        }
        assert_eq!(cluster.lock().nearest(&[], now), [&all[1], &all[2]]);
        cluster.suspect(&all[1], now);
        assert_eq!(cluster.lock().nearest(&[], now), [&all[2]]);
        assert_eq!(cluster.lock().nearest(&all[2..], now), [&all[0]]);

        cluster.lock().nodes.get_mut(&all[0]).unwrap().distance = Distance::Unreported;
        assert!(cluster.lock().nearest(&[], now).is_empty());
    }
}
