//! Injects membership changes: nodes join, leave, are replaced or demoted, and restart after
//! removal.

use std::sync::Arc;
use std::time::Duration;

use conclave_proto::v1;
use futures::future::join_all;

use super::disks::RECONCILE_TIMEOUT;
use super::{random_pause, victim};
use crate::InjectedBug;
use crate::cluster::{Cluster, MEMBERS};
use crate::node::Machine;
use crate::world::Prng;

/// Makes one membership change after another until `deadline`.
pub(crate) async fn change_members(cluster: Arc<Cluster>, seed: u64, deadline: Duration) {
    let mut rng = Prng::new(seed, 7);
    while random_pause(&cluster, &mut rng, (500_000, 4_500_000), deadline).await {
        let _membership_lock = cluster.membership_lock.lock().await;
        if !cluster.reconcile_members(RECONCILE_TIMEOUT).await {
            continue;
        }
        let extra = cluster.members().len() as u64 > MEMBERS;
        match rng.below(100) {
            0..30 if !extra => grow(&cluster, &mut rng).await,
            0..35 if extra => shrink(&cluster, &mut rng, deadline).await,
            35..60 => replace(&cluster, &mut rng).await,
            60..80 => demote(&cluster, &mut rng, deadline).await,
            _ => restart_any_removed(&cluster, &mut rng, deadline).await,
        }
    }
}

/// Joins one to three spares concurrently.
async fn grow(cluster: &Cluster, rng: &mut Prng) {
    let mut spares = cluster.spares();
    spares.truncate(*rng.pick(&[1, 2, 2, 3]));
    if spares.len() == 3 {
        cluster.world.count(|coverage| coverage.joins_at_once += 1);
    }
    for machine in &spares {
        machine.wipe();
        cluster.set_desired(machine, true);
    }
    let admitted = join_all(spares.iter().map(|machine| cluster.admit(machine))).await;
    for error in admitted.into_iter().filter_map(Result::err) {
        cluster.world.event(format_args!("not admitted: {error}"));
    }
    cluster.reconcile_members(RECONCILE_TIMEOUT).await;
}

/// Removes members down to the initial size. Half of the removed nodes keep running for a while.
async fn shrink(cluster: &Cluster, rng: &mut Prng, deadline: Duration) {
    while cluster.members().len() as u64 > MEMBERS && cluster.has_no_violation() {
        let machine = victim(cluster, rng);
        cluster.set_desired(&machine, false);
        machine.set_removed(true);
        cluster.world.count(|coverage| coverage.removals += 1);
        cluster.world.event(format_args!("{} is to be removed", machine.name()));
        let removed = cluster.reconcile_members(RECONCILE_TIMEOUT).await;
        if rng.chance(500) {
            random_pause(cluster, rng, (300_000, 1_500_000), deadline).await;
        }
        machine.shut_down();
        if rng.chance(600) {
            restart_removed(cluster, rng, &machine, deadline).await;
        }
        if !removed || rng.chance(300) {
            return;
        }
    }
}

/// Wipes a member, which then rejoins under the same name.
async fn replace(cluster: &Cluster, rng: &mut Prng) {
    if !cluster.can_lose_a_disk() {
        return;
    }
    let machine = victim(cluster, rng);
    let old = machine.node_id();
    machine.wipe();
    if let (Some(old), Some(InjectedBug::ReusedId)) = (old, cluster.bug) {
        machine.assign_identity(v1::JoinReply { node_id: old, ..v1::JoinReply::default() });
        return machine.start();
    }
    cluster.reconcile_members(RECONCILE_TIMEOUT).await;
}

async fn demote(cluster: &Cluster, rng: &mut Prng, deadline: Duration) {
    let Some(node_id) = victim(cluster, rng).node_id() else { return };
    let demoted =
        cluster.change_membership(|it| async move { it.raft.demote_member(node_id).await }).await;
    if demoted.is_err() {
        return;
    }
    cluster.world.event(format_args!("node {node_id} is demoted"));
    cluster.world.count(|coverage| coverage.demotions += 1);
    random_pause(cluster, rng, (200_000, 1_500_000), deadline).await;
    if cluster.reconcile_members(RECONCILE_TIMEOUT).await {
        cluster.world.count(|coverage| coverage.promotions += 1);
    }
}

/// Restarts a removed node on its old disk, if there is one.
async fn restart_any_removed(cluster: &Cluster, rng: &mut Prng, deadline: Duration) {
    let spares: Vec<Arc<Machine>> = cluster.spares();
    let Some(machine) = spares.into_iter().find(|machine| machine.node_id().is_some()) else {
        return;
    };
    restart_removed(cluster, rng, &machine, deadline).await;
}

async fn restart_removed(
    cluster: &Cluster,
    rng: &mut Prng,
    machine: &Arc<Machine>,
    deadline: Duration,
) {
    cluster.world.event(format_args!("{} returns after removal", machine.name()));
    cluster.world.count(|coverage| coverage.returns += 1);
    machine.start();
    random_pause(cluster, rng, (500_000, 2_500_000), deadline).await;
    machine.shut_down();
}
