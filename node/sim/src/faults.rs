//! Fault injectors for links, machines, disks, power and membership. Each runs as its own task with
//! its own random stream. [`Cluster::heal`](crate::cluster::Cluster::heal) undoes their faults.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_ports::Clock;
use futures::future::join_all;

use crate::cluster::Cluster;
use crate::invariants::{LIVENESS, Violation};
use crate::node::{Machine, StopKind};
use crate::workload::{CLIENTS, Client};
use crate::world::Prng;

mod disks;
mod links;
mod members;
mod power;
mod promotion;
mod recovery;
mod regions;
mod restore;

pub(crate) use disks::{break_disks, roll_back_one_disk};
pub(crate) use links::break_links;
pub(crate) use members::change_members;
pub(crate) use power::cut_power;

/// The first number of the clients that run after healing. All other clients have lower numbers.
const LATE_CLIENTS: u64 = 100;

/// Injects one machine fault after another until `deadline`.
pub(crate) async fn break_machines(cluster: Arc<Cluster>, seed: u64, deadline: Duration) {
    let mut rng = Prng::new(seed, 3);
    while random_pause(&cluster, &mut rng, (100_000, 900_000), deadline).await {
        let node = victim(&cluster, &mut rng);
        match rng.below(100) {
            0..18 => stop(&cluster, &mut rng, &[node], StopKind::Crash, deadline).await,
            18..27 => stop(&cluster, &mut rng, &cluster.members(), StopKind::Crash, deadline).await,
            27..45 => stop(&cluster, &mut rng, &[node], StopKind::PowerCut, deadline).await,
            45..60 => jump_clock(&cluster, &mut rng, &node, deadline).await,
            60..70 => seal(&cluster, &mut rng, &[node], deadline).await,
            70..76 => seal_all(&cluster, &mut rng, deadline).await,
            76..90 => snapshot(&cluster, &mut rng).await,
            _ => transfer(&cluster).await,
        }
    }
}

/// Starts a new epoch in a healed cluster: half of the runs recover from a lost quorum, and the
/// others restore a backup.
pub(crate) async fn start_new_epoch(cluster: &Arc<Cluster>, seed: u64) {
    let mut rng = Prng::new(seed, 8);
    if !cluster.can_lose_a_disk() {
        return;
    }
    if rng.chance(500) {
        recovery::recover_from_lost_quorum(cluster, seed, &mut rng).await;
    } else {
        restore::restore_backup(cluster, seed, &mut rng).await;
    }
    cluster.heal().await;
}

/// Spreads a healed cluster over regions, and runs the faults of regions one after another.
pub(crate) async fn break_regions(cluster: &Arc<Cluster>, seed: u64) {
    let mut rng = Prng::new(seed, 10);
    for machine in cluster.spares() {
        machine.wipe();
        cluster.set_desired(&machine, true);
    }
    cluster.heal().await;
    regions::lose_one_of_three(cluster, seed, &mut rng).await;
    let (east, west) = cluster.machines.split_at(cluster.machines.len() / 2);
    for target in [west, east] {
        regions::switch_over(cluster, seed, &mut rng, target).await;
    }
    if cluster.has_no_violation() {
        promotion::promote_survivors(cluster, seed, &mut rng, (east, west)).await;
    }
    cluster.heal().await;
}

/// Runs a new set of clients for `duration`.
async fn run_clients(cluster: &Arc<Cluster>, seed: u64, duration: Duration) {
    let deadline = cluster.world.clock.elapsed() + duration;
    join_all((0..CLIENTS).map(|_| late_client(cluster, seed).run(deadline))).await;
}

/// A client with a number, and so with write IDs, that no other has.
fn late_client(cluster: &Arc<Cluster>, seed: u64) -> Client {
    let number = LATE_CLIENTS + cluster.late_clients.fetch_add(1, Ordering::Relaxed);
    Client::new(cluster.clone(), seed, number)
}

/// Reports a violation unless a write is acknowledged after `event`.
async fn expect_service(cluster: &Arc<Cluster>, seed: u64, event: &str) {
    if !cluster.has_no_violation() {
        return;
    }
    match late_client(cluster, seed).put_until_acknowledged().await {
        Some(()) => cluster.world.event(format_args!("the cluster serves after {event}")),
        None => cluster.world.report(Violation::new(LIVENESS, format!("no write after {event}"))),
    }
}

/// Sleeps for a random time within `us`, in microseconds. Returns false once `deadline` has passed
/// or an invariant is violated.
async fn random_pause(
    cluster: &Cluster,
    rng: &mut Prng,
    us: (u64, u64),
    deadline: Duration,
) -> bool {
    let pause = rng.duration(us.0, us.1);
    let left = deadline.saturating_sub(cluster.world.clock.elapsed());
    cluster.world.clock.sleep(pause.min(left)).await;
    cluster.has_no_violation() && cluster.world.clock.elapsed() < deadline
}

/// Picks a random member or, half of the time, the leader, whose failure disrupts the most.
fn victim(cluster: &Cluster, rng: &mut Prng) -> Arc<Machine> {
    let any = rng.pick(&cluster.members()).clone();
    if rng.chance(500) { cluster.leader().unwrap_or(any) } else { any }
}

async fn stop(
    cluster: &Cluster,
    rng: &mut Prng,
    nodes: &[Arc<Machine>],
    kind: StopKind,
    deadline: Duration,
) {
    nodes.iter().for_each(|node| node.stop(kind));
    random_pause(cluster, rng, (20_000, 2_000_000), deadline).await;
    nodes.iter().for_each(Machine::start);
}

/// Moves a wall clock by up to two days in either direction. Half of the jumps are soon corrected.
async fn jump_clock(cluster: &Cluster, rng: &mut Prng, node: &Machine, deadline: Duration) {
    let ms_max = *rng.pick(&[2_000, 60_000, 3_600_000, 172_800_000]);
    let by = i64::try_from(rng.below(ms_max)).unwrap_or(i64::MAX);
    node.jump_clock(if rng.chance(500) { by } else { -by });
    if rng.chance(500) {
        random_pause(cluster, rng, (100_000, 2_000_000), deadline).await;
        node.correct_clock();
    }
}

async fn seal(cluster: &Cluster, rng: &mut Prng, nodes: &[Arc<Machine>], deadline: Duration) {
    for node in nodes {
        node.run(|running| running.seal()).await;
    }
    random_pause(cluster, rng, (200_000, 2_500_000), deadline).await;
    for running in nodes.iter().filter_map(|node| node.running()) {
        running.allow_unseal();
    }
}

/// Seals all members, so that only a sealed node can lead. Half of the time, one of them also
/// crashes.
async fn seal_all(cluster: &Cluster, rng: &mut Prng, deadline: Duration) {
    cluster.world.count(|coverage| coverage.seals_of_all += 1);
    let nodes = cluster.members();
    for node in &nodes {
        node.run(|running| running.seal()).await;
    }
    if rng.chance(500) {
        random_pause(cluster, rng, (100_000, 500_000), deadline).await;
        let node = victim(cluster, rng);
        stop(cluster, rng, &[node], StopKind::Crash, deadline).await;
    }
    random_pause(cluster, rng, (1_500_000, 4_500_000), deadline).await;
    for running in nodes.iter().filter_map(|node| node.running()) {
        running.allow_unseal();
    }
}

async fn snapshot(cluster: &Cluster, rng: &mut Prng) {
    let node = rng.pick(&cluster.members()).clone();
    request_snapshot(cluster, &node).await;
}

async fn request_snapshot(cluster: &Cluster, node: &Machine) {
    cluster.world.event(format_args!("{} is asked to take a snapshot", node.name()));
    let requested = node.run(|running| async move { running.raft.trigger_snapshot().await }).await;
    if requested.is_some() {
        cluster.world.count(|coverage| coverage.snapshots += 1);
    }
}

async fn transfer(cluster: &Cluster) {
    let Some(leader) = cluster.leader() else { return };
    cluster.world.event(format_args!("{} is asked to transfer leadership", leader.name()));
    cluster.world.count(|coverage| coverage.transfers += 1);
    // The transfer may fail, for example if no other voter can take over.
    leader.run(|running| async move { running.raft.transfer_leadership().await.is_ok() }).await;
}
