//! Faults of whole regions that lose no write: an outage, a slow and flapping link, and a switchover.

use std::sync::Arc;
use std::time::Duration;

use conclave_ports::Clock;
use conclave_raft::RaftStatus;
use conclave_topology::{self as topology, Health, Labels, Record, Step};

use super::{expect_service, random_pause, run_clients, stop, victim};
use crate::cluster::{Cluster, HEAL_TIMEOUT};
use crate::invariants::{LIVENESS, Violation};
use crate::node::{Machine, StopKind};
use crate::world::{Link, PeerLinks, Prng};

pub(super) type Region<'a> = &'a [Arc<Machine>];

/// With voters in three regions, one loses power or its links under load. The others must serve.
pub(super) async fn lose_one_of_three(cluster: &Arc<Cluster>, seed: u64, rng: &mut Prng) {
    let lost = *rng.pick(&Vec::from_iter(cluster.machines.chunks(cluster.machines.len() / 3)));
    let outage = async {
        cluster.world.clock.sleep(rng.duration(0, 1_000_000)).await;
        if rng.chance(500) {
            lost.iter().for_each(|machine| machine.stop(StopKind::PowerCut));
        } else {
            connect(cluster, lost, &CUT);
        }
    };
    futures::join!(outage, run_clients(cluster, seed, LOAD_DURATION));
    expect_service(cluster, seed, "the loss of a region").await;
    cluster.heal().await;
}

/// Moves the voters to `target` under load, while its link flaps and a node crashes.
pub(super) async fn switch_over(
    cluster: &Arc<Cluster>,
    seed: u64,
    rng: &mut Prng,
    target: Region<'_>,
) {
    let (deadline, mut link_rng) =
        (cluster.world.clock.elapsed() + LOAD_DURATION, Prng::new(rng.next_u64(), 0));
    let flapping = async {
        for link in [SLOW, CUT].iter().cycle() {
            connect(cluster, target, link);
            if !random_pause(cluster, &mut link_rng, (50_000, 900_000), deadline).await {
                return connect(cluster, target, &SLOW);
            }
        }
    };
    let crash = async {
        random_pause(cluster, rng, (0, 1_000_000), deadline).await;
        let node = victim(cluster, rng);
        stop(cluster, rng, &[node], StopKind::Crash, deadline).await;
    };
    let moving = cluster.within(HEAL_TIMEOUT, move_voters(cluster, target));
    let (moved, ..) =
        futures::join!(moving, flapping, crash, run_clients(cluster, seed, LOAD_DURATION));
    if moved.is_none() {
        cluster.world.report(Violation::new(LIVENESS, "a switchover does not finish"));
    }
    expect_service(cluster, seed, "a switchover").await;
}

/// Takes autopilot's steps on whichever node leads, until the switchover is committed.
async fn move_voters(cluster: &Cluster, target: Region<'_>) {
    let mut record = Record::default();
    while record.voter_region.is_empty() && cluster.has_no_violation() {
        cluster.world.clock.sleep(STEP_INTERVAL).await;
        let Some(leader) = cluster.leader().and_then(|leader| leader.running()) else { continue };
        let (status, applied) = (leader.raft.status(), leader.state.applied().membership);
        let index = status.membership_index;
        let applied = applied.filter(|it| it.log_id.is_some_and(|id| id.index == index));
        if applied.and_then(|it| it.membership).is_none_or(|it| it.configs.len() > 1) {
            continue;
        }
        let view = view(&status, target);
        if record.switchover.is_none() {
            view.start_switchover(&mut record, TARGET, true).expect("the target has members");
        }
        view.update(&mut record);
        let Some(step) = view.next_step(&record) else { continue };
        cluster.world.event(format_args!("switchover: {step:?}"));
        let taken = cluster.change_membership(|leader| async move {
            match step {
                Step::SetVoters(voters) => leader.raft.set_voters(voters, index).await,
                Step::Transfer(to) => leader.raft.transfer_leadership_to(to).await,
            }
        });
        // The next round retries a failure.
        drop(taken.await);
    }
}

/// Every member appears healthy, as it would to an autopilot that has not noticed the faults yet.
fn view(status: &RaftStatus, target: Region<'_>) -> topology::Cluster {
    let members = status.members.iter().map(|view| {
        let mut labels = Labels::default();
        if target.iter().any(|machine| machine.name() == view.member.name) {
            TARGET.clone_into(&mut labels.region);
        }
        topology::Member::new(view.member.node_id, labels, view.voter, Health::Steady)
    });
    topology::Cluster::new(members.collect(), status.leader_id, 0)
}

/// Puts `link` between a region and all other machines. Every other link becomes good.
pub(super) fn connect(cluster: &Cluster, region: Region<'_>, link: &Link) {
    let mut links = PeerLinks::new();
    let inside = Vec::from_iter(region.iter().map(|machine| machine.number));
    for other in cluster.machines.iter().map(|it| it.number).filter(|it| !inside.contains(it)) {
        for one in &inside {
            links.extend([((*one, other), link.clone()), ((other, *one), link.clone())]);
        }
    }
    cluster.world.event(format_args!("links of the region {inside:?}: {link:?}"));
    cluster.network.set_links(links);
}

pub(super) const CUT: Link = Link { cut: true, ..Link::GOOD };
/// A round trip of about 80 ms.
pub(super) const SLOW: Link = Link { delay_us: (35_000, 45_000), ..Link::GOOD };
pub(super) const LOAD_DURATION: Duration = Duration::from_secs(2);
const STEP_INTERVAL: Duration = Duration::from_millis(100);
const TARGET: &str = "target";
