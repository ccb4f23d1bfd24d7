//! Restores a backup under concurrent writes and faults.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conclave_core::{Error, ErrorCode};
use conclave_ports::Clock;
use conclave_runtime::restore::restore;
use conclave_store::disk::MemoryDisk;
use conclave_store::snapshot::{SnapshotReader, SnapshotStore};

use super::{late_client, run_clients, transfer};
use crate::cluster::Cluster;
use crate::invariants::{NO_INTERNAL_FAILURE, Violation};
use crate::node::{CLUSTER_ID, Machine, Running, StopKind};
use crate::world::Prng;

const ALL_OR_NOTHING: &str = "a restore is atomic, and its response is accurate";
/// The approximate duration of restoring a small state.
const RESTORE_US: u64 = 60_000;

/// Takes a backup, lets clients change the data, and restores it while another client writes. Half
/// of the restores also meet a fault.
pub(super) async fn restore_backup(cluster: &Arc<Cluster>, seed: u64, rng: &mut Prng) {
    let Some((leader, running)) = running_leader(cluster) else { return };
    let (epoch, at_backup) = (running.state.applied().epoch, cluster.history().clone());
    let backup = match back_up(&running) {
        Ok(backup) => backup,
        Err(error) => {
            let detail = format!("{} makes no backup: {error:#}", leader.name());
            return cluster.world.report(Violation::new(NO_INTERNAL_FAILURE, detail));
        }
    };
    drop(running);
    run_clients(cluster, seed, rng.duration(200_000, 2_000_000)).await;

    let (ended, mut client) = (AtomicBool::new(false), late_client(cluster, seed));
    let restoring = async {
        let outcome = restore_on_leader(cluster, backup, rng.next_u64()).await;
        ended.store(true, Ordering::Relaxed);
        outcome
    };
    let mut disturbance = Prng::new(seed, 9);
    let (reported, written, ()) = futures::join!(
        restoring,
        client.write_during_restore(&ended),
        disturb(cluster, &mut disturbance)
    );
    cluster.heal().await;

    let Some((_, running)) = running_leader(cluster) else { return };
    let epochs = running.state.epochs().unwrap_or_default();
    let newest = epochs.last().filter(|change| change.epoch > epoch);
    let since = newest.map(|change| change.log_id.map_or(0, |id| id.index));
    if reported.is_some_and(|reported| reported != since.is_some()) {
        let detail = format!("response: {reported:?}, epoch {epoch} before, since then {newest:?}");
        return cluster.world.report(Violation::new(ALL_OR_NOTHING, detail));
    }
    cluster.world.event(format_args!("the backup is the state since {since:?}"));
    if since.is_some() {
        cluster.history().restored(at_backup);
        cluster.world.count(|coverage| coverage.restores += 1);
    } else {
        cluster.world.count(|coverage| coverage.restores_broken += 1);
    }
    client.check_restore_writes(&written, since.unwrap_or(0)).await;
}

fn running_leader(cluster: &Cluster) -> Option<(Arc<Machine>, Arc<Running>)> {
    let leader = cluster.leader()?;
    let running = leader.running()?;
    Some((leader, running))
}

fn back_up(running: &Running) -> anyhow::Result<SnapshotReader> {
    let snapshots = SnapshotStore::open(Arc::new(MemoryDisk::new()))?;
    Ok(snapshots.save(running.state.export()?, &CLUSTER_ID)?)
}

/// Returns whether the restore took effect, or `None` if the outcome is unknown.
async fn restore_on_leader(cluster: &Cluster, mut backup: SnapshotReader, id: u64) -> Option<bool> {
    let id = (u128::from(id) + 1).to_le_bytes();
    let leader = cluster.leader()?;
    let restoring = leader.run(move |running| async move {
        restore(&running.raft, &running.ports, id, &mut backup).await
    });
    match restoring.await {
        Some(Ok(_)) => Some(true),
        None | Some(Err(Error { code: ErrorCode::OutcomeUnknown, .. })) => None,
        Some(Err(error)) => {
            cluster.world.event(format_args!("not restored: {}", error.message));
            Some(false)
        }
    }
}

/// Injects a fault during the restore in half of the cases.
async fn disturb(cluster: &Cluster, rng: &mut Prng) {
    let delay = rng.duration(0, RESTORE_US);
    cluster.world.clock.sleep(delay).await;
    match rng.below(6) {
        0 => cluster.leader().iter().for_each(|leader| leader.stop(StopKind::Crash)),
        1 => cluster.members().iter().for_each(|machine| machine.stop(StopKind::PowerCut)),
        2 => transfer(cluster).await,
        _ => {}
    }
    // Stopped nodes restart only when the cluster is healed. The client gives up before that.
    cluster.world.clock.sleep(Duration::from_secs(1)).await;
}
