//! The quorum is lost for good, and one survivor becomes the whole cluster.

use std::sync::Arc;
use std::time::Duration;

use conclave_ports::Clock;

use super::disks::MEND_MAX;
use super::{LATE_CLIENTS, work};
use crate::cluster::{Cluster, HEAL_MAX, LIVENESS};
use crate::invariants::Violation;
use crate::node::{End, Machine};
use crate::workload::{CLIENTS, Client};
use crate::world::Dice;

const REFUSED: &str = "an old majority that comes back is refused";
const READ_BACK: &str = "synced data is read back";
/// Both old nodes greet the survivor within this time.
const TOLD_MAX: Duration = Duration::from_secs(4);

/// The power fails under load, and only one disk is left: the one with the newest log, which has
/// all that was ever acknowledged. The others come back as they were, a majority of the old cluster,
/// and must stay out; then they get empty disks and join anew.
pub(super) async fn lose_the_quorum(cluster: &Arc<Cluster>, seed: u64, dice: &mut Dice) {
    let members = cluster.members();
    let failure = async {
        cluster.world.clock.sleep(dice.duration(300_000, 1_500_000)).await;
        members.iter().for_each(|machine| machine.end(End::PowerCut));
    };
    futures::join!(failure, work(cluster, seed, WORK));
    let Some(survivor) = newest(cluster, &members) else {
        return members.iter().for_each(Machine::start);
    };
    let old: Vec<_> = members.into_iter().filter(|it| it.number != survivor.number).collect();
    for machine in &old {
        cluster.want(machine, false);
        machine.set_removed(true);
    }
    if let Err(error) = survivor.recover() {
        let text = format!("{}: {error:#}", survivor.name());
        return cluster.world.report(Violation::new(READ_BACK, text));
    }
    survivor.start();
    let mut client = Client::new(cluster.clone(), seed, LATE_CLIENTS + CLIENTS);
    if client.put_at_last().await.is_none() && cluster.goes_on() {
        let text = format!("{} does not serve after its recovery", survivor.name());
        return cluster.world.report(Violation::new(LIVENESS, text));
    }
    come_back(cluster, &old).await;
    for machine in &old {
        machine.wipe();
        cluster.want(machine, true);
    }
    cluster.mend(MEND_MAX.max(HEAL_MAX / 2)).await;
}

/// The machine whose log ends in the newest entry, term first; none where a disk that was spoiled
/// does not tell.
fn newest(cluster: &Cluster, members: &[Arc<Machine>]) -> Option<Arc<Machine>> {
    let mut newest = None;
    for machine in members {
        let last = machine.with_remains(|remains| Ok(remains.found().last));
        match last {
            Ok(last) => {
                let last = last.map(|id| (id.term, id.index));
                newest = newest.max(Some((last, machine.number)));
            }
            Err(_) if machine.is_spoiled() => return None,
            Err(error) => {
                let text = format!("{}: {error:#}", machine.name());
                cluster.world.report(Violation::new(READ_BACK, text));
                return None;
            }
        }
    }
    let (_, number) = newest?;
    members.iter().find(|machine| machine.number == number).cloned()
}

async fn come_back(cluster: &Cluster, old: &[Arc<Machine>]) {
    old.iter().for_each(Machine::start);
    let is_out = |machine: &Arc<Machine>| {
        let status = machine.running().map(|running| running.raft.status());
        status.is_none_or(|status| status.fenced)
    };
    // None takes part yet; by the end of this time one that is to be told has been.
    cluster.eventually(TOLD_MAX, || false).await;
    if let Some(machine) = old.iter().find(|machine| !is_out(machine)) {
        cluster.world.report(Violation::new(REFUSED, format!("{} participates", machine.name())));
    }
}

/// Clients go on for a while after the power has failed.
const WORK: Duration = Duration::from_secs(2);
