//! What the access history costs reads.
//!
//! Two clusters serve the same rate at the same time, so that other load on the machine affects
//! both alike. One records, and they swap in each round. The CPU time includes batches and compaction.

use serde_json::json;

use super::{Arguments, Bench, Kind};
use crate::cluster::Cluster;
use crate::load::{Mode, TABLE_HEADER};

const CLIENTS: usize = 12;
const RATE_DEFAULT: u32 = 2000;

pub(super) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let start = || Cluster::start_audited(arguments.tuning);
    let (clusters, mut benches) = ([start()?, start()?], Vec::new());
    for cluster in &clusters {
        benches.push(Bench::new("", cluster.target()?, arguments).await?);
    }
    let mode = Mode::FixedRate(arguments.rate.unwrap_or(RATE_DEFAULT));
    let mut ratios = Vec::new();
    println!("{TABLE_HEADER}");
    for round in 0..usize::from(arguments.schedule.turns()).next_multiple_of(2) {
        let (on, off) = (round % 2, 1 - round % 2);
        for (index, cluster) in clusters.iter().enumerate() {
            cluster
                .target()?
                .api()
                .post("sys/config/access-history", json!({"enabled": index == on}));
        }
        let (with, without) = futures::try_join!(
            Box::pin(benches[on].measure("read, history on", Kind::Read, mode, CLIENTS, 3)),
            Box::pin(benches[off].measure("read, history off", Kind::Read, mode, CLIENTS, 3)),
        )?;
        println!("{}\n{}", with.row(), without.row());
        anyhow::ensure!(with.errors + without.errors == 0, "some reads failed");
        ratios.push(with.cpu_seconds_per_1000 / without.cpu_seconds_per_1000);
    }
    let mean = ratios.iter().product::<f64>().powf(1.0 / ratios.len() as f64);
    println!(
        "CPU per read, history on relative to off: {mean:.3} (goal 1.05; rounds {ratios:.3?})"
    );
    clusters.into_iter().try_for_each(|cluster| cluster.stop())
}
