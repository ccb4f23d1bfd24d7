//! A backup is restored, and what disturbs it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conclave_core::{Error, ErrorCode};
use conclave_ports::Clock;
use conclave_runtime::node::restore::restore;
use conclave_store::disk::MemoryDisk;
use conclave_store::snapshot::{SnapshotReader, SnapshotStore};

use super::{LATE_CLIENTS, transfer, work};
use crate::cluster::Cluster;
use crate::invariants::{EVERYTHING_OPENS, Violation};
use crate::node::{CLUSTER_ID, End, Machine, Running};
use crate::workload::{CLIENTS, Client};
use crate::world::Dice;

const ALL_OR_NOTHING: &str = "a restore is atomic, and its response is accurate";
/// A restore of a small state takes about so long.
const RESTORE_US: u64 = 60_000;

/// Makes a backup, lets clients change what is there, and restores it while others write and, half of
/// the time, something fails.
pub(super) async fn restore_a_backup(cluster: &Arc<Cluster>, seed: u64, dice: &mut Dice) {
    let Some((leader, running)) = leading(cluster) else { return };
    let (epoch, then) = (running.state.applied().epoch, cluster.history().clone());
    let backup = match back_up(&running) {
        Ok(backup) => backup,
        Err(error) => {
            let text = format!("{} makes no backup: {error:#}", leader.name());
            return cluster.world.report(Violation::new(EVERYTHING_OPENS, text));
        }
    };
    drop(running);
    work(cluster, seed, dice.duration(200_000, 2_000_000)).await;

    let (ended, mut client) =
        (AtomicBool::new(false), Client::new(cluster.clone(), seed, LATE_CLIENTS + CLIENTS));
    let restoring = async {
        let outcome = restore_on_leader(cluster, backup, dice.roll()).await;
        ended.store(true, Ordering::Relaxed);
        outcome
    };
    let mut disturbance = Dice::new(seed, 9);
    let (told, beside, ()) =
        futures::join!(restoring, client.write_beside(&ended), disturb(cluster, &mut disturbance));
    cluster.heal().await;

    let Some((_, running)) = leading(cluster) else { return };
    let epochs = running.state.epochs().unwrap_or_default();
    let newest = epochs.last().filter(|change| change.epoch > epoch);
    let since = newest.map(|change| change.log_id.map_or(0, |id| id.index));
    if told.is_some_and(|told| told != since.is_some()) {
        let text = format!("response: {told:?}, epoch {epoch} before, since then {newest:?}");
        return cluster.world.report(Violation::new(ALL_OR_NOTHING, text));
    }
    cluster.world.event(format_args!("the backup is the state since {since:?}"));
    if since.is_some() {
        cluster.history().restored(then);
        cluster.world.count(|coverage| coverage.restores += 1);
    } else {
        cluster.world.count(|coverage| coverage.restores_broken += 1);
    }
    client.check_beside(&beside, since.unwrap_or(0)).await;
}

fn leading(cluster: &Cluster) -> Option<(Arc<Machine>, Arc<Running>)> {
    let leader = cluster.leader()?;
    let running = leader.running()?;
    Some((leader, running))
}

fn back_up(running: &Running) -> anyhow::Result<SnapshotReader> {
    let snapshots = SnapshotStore::open(Arc::new(MemoryDisk::new()))?;
    Ok(snapshots.save(running.state.export()?, &CLUSTER_ID)?)
}

/// Whether it was restored, where the answer says so.
async fn restore_on_leader(cluster: &Cluster, mut backup: SnapshotReader, id: u64) -> Option<bool> {
    let id = (u128::from(id) + 1).to_le_bytes();
    let leader = cluster.leader()?;
    let restoring = leader.with(move |running| async move {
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

/// Half of the time nothing fails.
async fn disturb(cluster: &Cluster, dice: &mut Dice) {
    let moment = dice.duration(0, RESTORE_US);
    cluster.world.clock.sleep(moment).await;
    match dice.below(6) {
        0 => cluster.leader().iter().for_each(|leader| leader.end(End::Crash)),
        1 => cluster.members().iter().for_each(|machine| machine.end(End::PowerCut)),
        2 => transfer(cluster).await,
        _ => {}
    }
    // Whoever died is started again when all is healed; clients give up before.
    cluster.world.clock.sleep(Duration::from_secs(1)).await;
}
