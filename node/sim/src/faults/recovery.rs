//! Loses the quorum permanently, and recovers the cluster from one survivor.

use std::sync::Arc;
use std::time::Duration;

use conclave_ports::Clock;

use super::disks::RECONCILE_TIMEOUT;
use super::{expect_service, run_clients};
use crate::cluster::{Cluster, HEAL_TIMEOUT};
use crate::invariants::{READ_BACK, Violation};
use crate::node::{Machine, StopKind};
use crate::world::Prng;

const OLD_MAJORITY_FENCED: &str = "an old majority that comes back is refused";
/// The old nodes complete their handshake with the survivor within this time.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(4);

/// Cuts the power under load, and recovers from the disk with the newest log, which has every
/// acknowledged write. The other nodes then restart unchanged. They are a majority of the old
/// cluster, but must be fenced. Finally they are wiped and join again.
pub(super) async fn recover_from_lost_quorum(cluster: &Arc<Cluster>, seed: u64, rng: &mut Prng) {
    let members = cluster.members();
    let failure = async {
        cluster.world.clock.sleep(rng.duration(300_000, 1_500_000)).await;
        members.iter().for_each(|machine| machine.stop(StopKind::PowerCut));
    };
    futures::join!(failure, run_clients(cluster, seed, LOAD_DURATION));
    let Some(survivor) = newest(cluster, &members) else {
        return members.iter().for_each(Machine::start);
    };
    let old: Vec<_> = members.into_iter().filter(|it| it.number != survivor.number).collect();
    for machine in &old {
        cluster.set_desired(machine, false);
        machine.set_removed(true);
    }
    if let Err(error) = survivor.recover() {
        let detail = format!("{}: {error:#}", survivor.name());
        return cluster.world.report(Violation::new(READ_BACK, detail));
    }
    survivor.start();
    expect_service(cluster, seed, "a recovery").await;
    expect_fenced(cluster, &old).await;
    for machine in &old {
        machine.wipe();
        cluster.set_desired(machine, true);
    }
    cluster.reconcile_members(RECONCILE_TIMEOUT.max(HEAL_TIMEOUT / 2)).await;
}

/// The machine with the newest last log entry, by term and then index. Returns `None` if a log
/// cannot be read.
fn newest(cluster: &Cluster, members: &[Arc<Machine>]) -> Option<Arc<Machine>> {
    let mut newest = None;
    for machine in members {
        let last = machine.inspect_offline(|data| Ok(data.found().last));
        match last {
            Ok(last) => {
                let last = last.map(|id| (id.term, id.index));
                newest = newest.max(Some((last, machine.number)));
            }
            Err(_) if machine.is_corrupted() => return None,
            Err(error) => {
                let detail = format!("{}: {error:#}", machine.name());
                cluster.world.report(Violation::new(READ_BACK, detail));
                return None;
            }
        }
    }
    let (_, number) = newest?;
    members.iter().find(|machine| machine.number == number).cloned()
}

pub(super) async fn expect_fenced(cluster: &Cluster, old: &[Arc<Machine>]) {
    old.iter().for_each(Machine::start);
    let is_fenced = |machine: &Arc<Machine>| {
        let status = machine.running().map(|running| running.raft.status());
        status.is_none_or(|status| status.fenced)
    };
    // Wait for the full time, because a node that is still starting would count as fenced.
    cluster.eventually(HANDSHAKE_TIMEOUT, || false).await;
    if let Some(machine) = old.iter().find(|machine| !is_fenced(machine)) {
        cluster.world.report(Violation::new(
            OLD_MAJORITY_FENCED,
            format!("{} participates", machine.name()),
        ));
    }
}

/// How long the clients run. It extends past the power cut.
const LOAD_DURATION: Duration = Duration::from_secs(2);
