//! Injects cluster-wide power cuts at chosen crash points.

use std::sync::Arc;
use std::time::Duration;

use super::links::isolate_leader;
use super::{random_pause, request_snapshot, transfer};
use crate::cluster::Cluster;
use crate::node::{Machine, StopKind};
use crate::world::{CrashPoint, PeerLinks, PowerCut, Prng};

/// If the crash point is not reached within this time, the power is cut anyway.
const WAIT_MAX: Duration = Duration::from_millis(2_500);
/// The exclusive bound on how many matching operations complete before the cut.
const SKIP_MAX: u64 = 4;

/// Repeatedly cuts the power of all machines until `deadline`.
pub(crate) async fn cut_power(cluster: Arc<Cluster>, seed: u64, deadline: Duration) {
    let mut rng = Prng::new(seed, 4);
    while random_pause(&cluster, &mut rng, (300_000, 2_200_000), deadline).await {
        let rare = rng.chance(100);
        let point = if rare { CrashPoint::Truncate } else { *rng.pick(&CrashPoint::ALL) };
        let skip = if point == CrashPoint::Start { 20 } else { SKIP_MAX };
        let skip = if point == CrashPoint::Truncate { 0 } else { rng.below(skip) };
        cluster.world.power.arm(PowerCut { point, skip, after: rng.chance(500) });
        provoke(&cluster, &mut rng, point).await;
        cluster.within(WAIT_MAX, cluster.world.power.failed()).await;
        if point == CrashPoint::Truncate {
            cluster.network.set_links(PeerLinks::new());
            cluster.within(WAIT_MAX * 2, cluster.world.power.failed()).await;
        }
        let failed_at = cluster.world.power.disarm();
        cluster.world.count(|coverage| coverage.count_cut(failed_at));
        cluster.machines.iter().for_each(|machine| machine.stop(StopKind::PowerCut));
        random_pause(&cluster, &mut rng, (20_000, 1_200_000), deadline).await;
        cluster.members().iter().for_each(Machine::start);
    }
}

/// Makes it likely that some node reaches `point`.
async fn provoke(cluster: &Cluster, rng: &mut Prng, point: CrashPoint) {
    let node = rng.pick(&cluster.members()).clone();
    match point {
        CrashPoint::SnapshotWrite | CrashPoint::SnapshotRename | CrashPoint::Purge => {
            request_snapshot(cluster, &node).await;
        }
        CrashPoint::Vote => transfer(cluster).await,
        CrashPoint::Truncate => isolate_leader(cluster),
        CrashPoint::Start => {
            node.stop(StopKind::Crash);
            node.start();
        }
        _ => {}
    }
}
