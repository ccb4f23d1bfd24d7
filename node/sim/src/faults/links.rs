//! Injects network faults: partitions, refused connections, latency, loss and duplication. A paused
//! process counts as one, because its peers cannot tell it from a partition.

use std::sync::Arc;
use std::time::Duration;

use super::{random_pause, victim};
use crate::cluster::Cluster;
use crate::world::{CLIENT, Link, PeerLinks, Prng};

/// Injects one network fault after another until `deadline`.
pub(crate) async fn break_links(cluster: Arc<Cluster>, seed: u64, deadline: Duration) {
    let mut rng = Prng::new(seed, 2);
    while random_pause(&cluster, &mut rng, (100_000, 1_200_000), deadline).await {
        let (name, links) = match rng.below(100) {
            0..10 => {
                pause_process(&cluster, &mut rng, deadline).await;
                continue;
            }
            10..30 => random_refusal(&cluster, &mut rng),
            _ => random_fault(&cluster, &mut rng),
        };
        cluster.world.event(format_args!("links: {name}"));
        cluster.network.set_links(links);
        random_pause(&cluster, &mut rng, (300_000, 2_500_000), deadline).await;
        cluster.network.set_links(PeerLinks::new());
        cluster.world.event("links: good");
    }
}

/// Cuts the leader off from its peers, so that the entries that it appends are truncated later.
pub(super) fn isolate_leader(cluster: &Cluster) {
    let Some(leader) = cluster.leader() else { return };
    let ids: Vec<u64> = cluster.machines.iter().map(|machine| machine.number).collect();
    cluster.world.event(format_args!("links: {} is isolated", leader.name()));
    let count = |_| cluster.world.count(|coverage| coverage.partitions += 1);
    let one = leader.number;
    cluster.network.set_links(cut(&ids, count, |from, to| from == one || to == one));
}

async fn pause_process(cluster: &Cluster, rng: &mut Prng, deadline: Duration) {
    let node = victim(cluster, rng);
    let Some(Ok(endpoint)) = node.node_id().map(|id| cluster.network.endpoint(id)) else { return };
    cluster.world.event(format_args!("{} is paused", node.name()));
    endpoint.process.pause();
    random_pause(cluster, rng, (100_000, 2_500_000), deadline).await;
    endpoint.process.resume();
    cluster.world.event(format_args!("{} resumes", node.name()));
}

/// Makes the port of a live node, usually the leader, refuse some or all of its peers. Clients still
/// reach it, so they would notice if it relied on its lease.
fn random_refusal(cluster: &Cluster, rng: &mut Prng) -> (&'static str, PeerLinks) {
    let one = cluster.leader().unwrap_or_else(|| victim(cluster, rng)).number;
    let (name, callers, is_silent) = match rng.below(4) {
        0 => ("the leader refuses connections", cluster.machines.to_vec(), false),
        1 => (
            "the leader refuses one node, and is silent to it",
            vec![rng.pick(&cluster.members()).clone()],
            true,
        ),
        _ => ("the leader refuses connections, and is silent", cluster.machines.to_vec(), true),
    };
    cluster.world.count(|coverage| coverage.partitions += 1);
    let mut links = PeerLinks::new();
    for caller in callers.iter().map(|machine| machine.number).filter(|caller| *caller != one) {
        links.insert((caller, one), Link { refuses: true, ..Link::GOOD });
        links.insert((one, caller), Link { cut: is_silent, ..Link::GOOD });
    }
    (name, links)
}

/// Picks a network fault. Returns its description and the affected links.
fn random_fault(cluster: &Cluster, rng: &mut Prng) -> (&'static str, PeerLinks) {
    let ids: Vec<u64> = cluster.machines.iter().map(|machine| machine.number).collect();
    let one = victim(cluster, rng).number;
    let other = rng.pick(&cluster.members()).number;
    let count =
        |cut: bool| {
            cluster.world.count(|coverage| {
                if cut { coverage.partitions += 1 } else { coverage.slow_links += 1 }
            });
        };
    match rng.below(100) {
        0..20 => ("one node is isolated", cut(&ids, count, |from, to| from == one || to == one)),
        20..30 => ("one node receives nothing", cut(&ids, count, |_, to| to == one)),
        30..40 => ("one node's messages are lost", cut(&ids, count, |from, _| from == one)),
        40..50 => (
            "one link is cut",
            cut(&ids, count, |from, to| (from, to) == (one, other) || (from, to) == (other, one)),
        ),
        50..55 => {
            ("one link is cut one way", cut(&ids, count, |from, to| (from, to) == (one, other)))
        }
        55..60 => ("every node is isolated", cut(&ids, count, |_, _| true)),
        60..75 => {
            let loss_permille = *rng.pick(&[20, 100, 300]);
            ("messages are lost", on_all_links(&ids, &Link { loss_permille, ..Link::GOOD }))
        }
        75..85 => {
            let duplicate_permille = 400;
            (
                "messages are duplicated",
                on_all_links(&ids, &Link { duplicate_permille, ..Link::GOOD }),
            )
        }
        _ => {
            count(false);
            let delay_us_max = *rng.pick(&[20_000, 100_000, 400_000]);
            (
                "links are slow",
                on_all_links(&ids, &Link { delay_us: (1_000, delay_us_max), ..Link::GOOD }),
            )
        }
    }
}

fn cut(ids: &[u64], count: impl Fn(bool), is_cut: impl Fn(u64, u64) -> bool) -> PeerLinks {
    count(true);
    let all = ids.iter().flat_map(|from| ids.iter().map(move |to| (*from, *to)));
    let cut = all.filter(|(from, to)| from != to && is_cut(*from, *to));
    cut.map(|route| (route, Link { cut: true, ..Link::GOOD })).collect()
}

/// Applies `link` between all machines, and between them and the clients.
fn on_all_links(ids: &[u64], link: &Link) -> PeerLinks {
    let ends: Vec<u64> = ids.iter().copied().chain([CLIENT]).collect();
    let all = ends.iter().flat_map(|from| ends.iter().map(move |to| (*from, *to)));
    all.map(|route| (route, link.clone())).collect()
}
