//! Cuts the voters' region off, promotes the other one, and lets the first return.

use std::sync::Arc;

use conclave_ports::Clock;

use super::recovery::expect_fenced;
use super::regions::{CUT, LOAD_DURATION, Region, SLOW, connect};
use super::{expect_service, run_clients, transfer};
use crate::cluster::{Cluster, HEAL_TIMEOUT};
use crate::invariants::{LIVENESS, Violation};
use crate::node::{Machine, POLL, StopKind};
use crate::world::{Endpoint, Prng};

const NEEDS_LOST_QUORUM: &str = "no promotion while a quorum responds";

/// `old` has the voters. Every write that reached one of the `survivors` must remain, and no write
/// that `old` acknowledges afterwards may appear.
pub(super) async fn promote_survivors(
    cluster: &Arc<Cluster>,
    seed: u64,
    rng: &mut Prng,
    (old, survivors): (Region<'_>, Region<'_>),
) {
    if promote(cluster, &survivors[0], 1).await {
        return cluster.world.report(Violation::new(NEEDS_LOST_QUORUM, survivors[0].name()));
    }
    connect(cluster, std::slice::from_ref(rng.pick(survivors)), &CUT);
    run_clients(cluster, seed, rng.duration(0, 2_000_000)).await;
    let synced = |it: &Arc<Machine>| it.running()?.log.synced().map(|id| (id.term, id.index));
    let has_all = |one: &&Arc<Machine>| old.iter().all(|voter| synced(one) >= synced(voter));
    cluster.eventually(HEAL_TIMEOUT, || survivors.iter().filter(has_all).count() > 1).await;
    connect(cluster, old, &CUT);
    diverge(cluster, seed, old, survivors).await;

    let mut lost = old.to_vec();
    lost.extend(promote_with_faults(cluster, rng, survivors).await);
    expect_service(cluster, seed, "a promotion").await;

    if rng.chance(500) {
        old.iter().for_each(|machine| machine.stop(StopKind::PowerCut));
    }
    connect(cluster, old, &SLOW);
    futures::join!(expect_fenced(cluster, &lost), run_clients(cluster, seed, LOAD_DURATION));
    expect_service(cluster, seed, "the old region's return").await;
    for machine in &lost {
        machine.wipe();
        cluster.set_desired(machine, true);
    }
    cluster.set_discarded(&[]);
}

/// Gives the old region a higher term and a longer log, and then turns the clients away from it.
async fn diverge(cluster: &Arc<Cluster>, seed: u64, old: Region<'_>, survivors: Region<'_>) {
    let shared = cluster.history().clone();
    cluster.set_discarded(old);
    survivors.iter().for_each(|machine| cluster.set_desired(machine, false));
    transfer(cluster).await;
    run_clients(cluster, seed, LOAD_DURATION).await;
    *cluster.history() = shared;
    survivors.iter().for_each(|machine| cluster.set_desired(machine, true));
    for machine in old {
        cluster.set_desired(machine, false);
        machine.set_removed(true);
    }
}

/// Two operators promote at once while survivors fail, and then one repeats the command until there
/// is a leader. Returns the survivor that stayed down, if any.
async fn promote_with_faults(
    cluster: &Cluster,
    rng: &mut Prng,
    survivors: Region<'_>,
) -> Option<Arc<Machine>> {
    restart_some(rng, survivors);
    let operators = [(); 2].map(|()| promote(cluster, rng.pick(survivors), survivors.len()));
    let failure = async {
        let is_pending = |machine: &Arc<Machine>| {
            endpoint(cluster, machine).is_some_and(|endpoint| endpoint.host.is_pending())
        };
        let begun = async {
            while !survivors.iter().any(is_pending) {
                cluster.world.clock.sleep(POLL / 5).await;
            }
        };
        cluster.within(LOAD_DURATION, begun).await;
        let us_max = *rng.pick(&[30_000, 30_000, 1_500_000]);
        cluster.world.clock.sleep(rng.duration(0, us_max)).await;
        restart_some(rng, survivors);
    };
    futures::join!(futures::future::join_all(operators), failure);
    // Two survivors had every write, so either may be lost.
    let down = rng.chance(300).then(|| rng.pick(survivors).clone());
    if let Some(machine) = &down {
        machine.stop(StopKind::PowerCut);
        machine.set_removed(true);
        cluster.set_desired(machine, false);
    }
    let up = cluster.members();
    let leader =
        || up.iter().filter_map(|it| it.running()).find(|it| it.raft.write_point().is_some());
    for _ in 0..ATTEMPTS_MAX {
        if cluster.eventually(LOAD_DURATION, || leader().is_some()).await {
            // The first promotion may have been completed with that survivor as a member.
            cluster.reconcile_members(HEAL_TIMEOUT).await;
            return down;
        }
        promote(cluster, rng.pick(&up), up.len()).await;
    }
    cluster.world.report(Violation::new(LIVENESS, "the survivors elect no leader"));
    down
}

fn restart_some(rng: &mut Prng, machines: Region<'_>) {
    for machine in machines {
        if rng.chance(400) {
            machine.stop(*rng.pick(&[StopKind::Crash, StopKind::PowerCut]));
            machine.start();
        }
    }
}

/// Runs the command on a machine. Returns whether it reported success.
async fn promote(cluster: &Cluster, machine: &Arc<Machine>, survivors: usize) -> bool {
    let Some(Endpoint { process, host, .. }) = endpoint(cluster, machine) else { return false };
    let outcome = process.run(host.promote(survivors)).await;
    cluster.world.event(format_args!("promotion through {}: {outcome:?}", machine.name()));
    matches!(outcome, Some(Ok(_)))
}

fn endpoint(cluster: &Cluster, machine: &Machine) -> Option<Endpoint> {
    cluster.network.endpoint(machine.node_id()?).ok()
}

const ATTEMPTS_MAX: u32 = 10;
