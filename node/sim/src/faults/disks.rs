//! Injects disk faults: full, slow and hung disks, failed syncs, corruption and rollback.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_ports::Clock;

use super::{random_pause, victim};
use crate::cluster::Cluster;
use crate::node::{Machine, POLL, RESERVE_BYTES, StartStatus, StopKind};
use crate::world::{Damage, Prng};

/// How long to wait for a failed sync to stop the process.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long one attempt to reconcile the membership may take. Healing finishes the rest.
pub(super) const RECONCILE_TIMEOUT: Duration = Duration::from_secs(6);
/// How long to wait for the membership lock before skipping the fault.
const LOCK_TIMEOUT: Duration = Duration::from_secs(4);
/// Within this time, all peers have persisted a node's high-water mark.
const PROGRESS_SYNC_MAX: Duration = Duration::from_secs(5);
/// How long a rolled-back node gets for its handshake before it is checked.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// Injects one disk fault after another until `deadline`.
pub(crate) async fn break_disks(cluster: Arc<Cluster>, seed: u64, deadline: Duration) {
    let mut rng = Prng::new(seed, 5);
    while random_pause(&cluster, &mut rng, (200_000, 1_800_000), deadline).await {
        let node = victim(&cluster, &mut rng);
        rng.pick(&cluster.members()).save_disk_copy();
        match rng.below(100) {
            0..15 => fill(&cluster, &mut rng, &[node], deadline).await,
            15..22 => fill(&cluster, &mut rng, &cluster.members(), deadline).await,
            22..35 => slow(&cluster, &mut rng, &node, deadline).await,
            35..48 => hang(&cluster, &mut rng, &node, deadline).await,
            48..62 => fail_syncs(&cluster, &mut rng, &node, deadline).await,
            _ => damage(&cluster, &mut rng, deadline).await,
        }
    }
}

/// Limits the free space to less than the reserve for a while.
async fn fill(cluster: &Cluster, rng: &mut Prng, nodes: &[Arc<Machine>], deadline: Duration) {
    // Disk writes still succeed below the reserve. In half of the cases, space soon runs out too.
    let free = RESERVE_BYTES / *rng.pick(&[2, 2, 16, 64]);
    for node in nodes {
        let disk = node.disk();
        node.disk_faults.full.store(true, Ordering::Relaxed);
        disk.set_space_bytes_max(Some(disk.used_bytes() + rng.below(free)));
    }
    random_pause(cluster, rng, (500_000, 3_000_000), deadline).await;
    for node in nodes {
        node.disk().set_space_bytes_max(None);
        node.disk_faults.full.store(false, Ordering::Relaxed);
        node.start();
    }
}

async fn slow(cluster: &Cluster, rng: &mut Prng, node: &Machine, deadline: Duration) {
    let delay_us = *rng.pick(&[50_000, 200_000, 500_000]);
    cluster.world.event(format_args!("{}'s disk takes {delay_us} us more", node.name()));
    cluster.world.count(|coverage| coverage.slow_disks += 1);
    node.disk_faults.slow_us.store(delay_us, Ordering::Relaxed);
    random_pause(cluster, rng, (1_000_000, 4_000_000), deadline).await;
    node.disk_faults.slow_us.store(0, Ordering::Relaxed);
}

async fn hang(cluster: &Cluster, rng: &mut Prng, node: &Machine, deadline: Duration) {
    cluster.world.event(format_args!("{}'s disk hangs", node.name()));
    cluster.world.count(|coverage| coverage.hung_disks += 1);
    node.disk_faults.hung.store(true, Ordering::Relaxed);
    random_pause(cluster, rng, (500_000, 4_000_000), deadline).await;
    node.disk_faults.hung.store(false, Ordering::Relaxed);
}

/// Makes syncs fail, which should stop the process, and then restarts it.
async fn fail_syncs(cluster: &Cluster, rng: &mut Prng, node: &Arc<Machine>, deadline: Duration) {
    node.disk_faults.failing.store(true, Ordering::Relaxed);
    node.disk().fail_syncs_after(rng.below(6));
    let exited = async {
        while node.running().is_some() {
            cluster.world.clock.sleep(POLL).await;
        }
    };
    if cluster.within(EXIT_TIMEOUT, exited).await.is_some() {
        cluster.world.event(format_args!("{}'s syncs fail", node.name()));
        cluster.world.count(|coverage| coverage.failed_syncs += 1);
    }
    node.stop(StopKind::Crash);
    node.disk().fail_syncs(false);
    random_pause(cluster, rng, (20_000, 500_000), deadline).await;
    node.clear_disk_failure();
    node.start();
}

/// Stops a node and damages its files. If it then fails to start, it is wiped and joins again.
async fn damage(cluster: &Cluster, rng: &mut Prng, deadline: Duration) {
    let guard = cluster.within(LOCK_TIMEOUT, cluster.membership_lock.lock()).await;
    if guard.is_none() || !cluster.can_lose_a_disk() {
        return;
    }
    let node = victim(cluster, rng);
    node.hold_down(true);
    node.stop(if rng.chance(500) { StopKind::Crash } else { StopKind::PowerCut });
    for _ in 0..=rng.below(2) {
        node.damage(Damage::random(rng));
    }
    restart_damaged(cluster, rng, &node, deadline).await;
}

/// Rolls one disk of a healed cluster back to an old copy. It first waits until the peers have
/// recorded the node's progress, which takes them a few seconds.
pub(crate) async fn roll_back_one_disk(cluster: &Cluster, seed: u64) {
    let mut rng = Prng::new(seed, 6);
    cluster.world.clock.sleep(PROGRESS_SYNC_MAX).await;
    let copied = cluster.members().into_iter().filter(|machine| machine.has_disk_copy());
    let copied: Vec<_> = copied.collect();
    if copied.is_empty() || !cluster.can_lose_a_disk() {
        return;
    }
    let node = rng.pick(&copied).clone();
    node.stop(StopKind::Crash);
    node.roll_back();
    node.start();
    cluster.world.clock.sleep(HANDSHAKE_TIMEOUT).await;
    if node.start_status() != StartStatus::Healthy {
        cluster.reconcile_members(RECONCILE_TIMEOUT).await;
    }
    cluster.heal().await;
}

async fn restart_damaged(
    cluster: &Cluster,
    rng: &mut Prng,
    node: &Arc<Machine>,
    deadline: Duration,
) {
    random_pause(cluster, rng, (20_000, 500_000), deadline).await;
    node.hold_down(false);
    node.start();
    random_pause(cluster, rng, (1_000_000, 2_500_000), deadline).await;
    if node.start_status() != StartStatus::Healthy {
        cluster.reconcile_members(RECONCILE_TIMEOUT).await;
    }
}
