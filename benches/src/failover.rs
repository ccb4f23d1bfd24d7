//! How long nobody can write when the leader dies, of us and of others.

use std::time::Duration;

use anyhow::Context;

use crate::cluster::Cluster;
use crate::etcd::Etcd;
use crate::openbao::OpenBao;
use crate::runtime::{now, pause, within};

/// `conclave-benches fail-over`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Number of leader kills.
    #[arg(long, default_value_t = 10)]
    kills: usize,
    /// Also measure this OpenBao program, with its fastest and its default timing.
    #[arg(long, value_name = "PATH", num_args = 0..=1, default_missing_value = "bao")]
    openbao: Option<std::path::PathBuf>,
    /// Also measure etcd (Debian's package `etcd-server`).
    #[arg(long)]
    etcd: bool,
}

/// Kills leaders and prints the medians.
pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    println!("kill -9 of the leader to the next write, median of {} in ms:", arguments.kills);
    if let Some(program) = &arguments.openbao {
        for (name, multiplier) in [("OpenBao, performance_multiplier = 1", 1), ("OpenBao", 5)] {
            let mut openbao = OpenBao::start(program, multiplier).await?;
            println!("  {name}: {:.0}", median(&mut openbao, arguments.kills).await?);
            openbao.stop().await?;
        }
    }
    if arguments.etcd {
        let mut etcd = Etcd::start().await?;
        println!("  etcd: {:.0}", median(&mut etcd, arguments.kills).await?);
        etcd.stop().await?;
    }
    let mut cluster = Cluster::start_unsealing().await?;
    println!("  conclaved: {:.0}", median(&mut cluster, arguments.kills).await?);
    cluster.stop().await
}

/// Three nodes of which one can be killed.
pub(crate) trait Mortal {
    /// How long everybody must have run before a kill shows what one costs.
    fn settling(&self) -> Duration {
        Duration::from_secs(2)
    }
    /// The place of the leader among the nodes, as soon as there is one.
    async fn leader(&self) -> anyhow::Result<usize>;
    /// One small write at a node that need not lead, over a connection of its own.
    async fn write(&self, place: usize) -> anyhow::Result<()>;
    /// Kills a node without warning.
    async fn kill(&mut self, place: usize) -> anyhow::Result<()>;
    /// Starts it again, and waits until it takes part.
    async fn restart(&mut self, place: usize) -> anyhow::Result<()>;
}

/// From `kill -9` of the leader to the first write that another node accepts, in milliseconds.
pub(crate) async fn median(cluster: &mut impl Mortal, kills: usize) -> anyhow::Result<f64> {
    let mut times = Vec::new();
    for _ in 0..kills {
        pause(cluster.settling()).await;
        let leader = cluster.leader().await?;
        let [one, other] = [(leader + 1) % 3, (leader + 2) % 3];
        written(cluster, [one, one]).await?;
        written(cluster, [other, other]).await?;
        let begun = now();
        cluster.kill(leader).await?;
        written(cluster, [one, other]).await?;
        times.push(begun.elapsed().as_secs_f64() * 1e3);
        cluster.restart(leader).await?;
    }
    times.sort_by(f64::total_cmp);
    times.get(times.len() / 2).copied().context("no leader was killed")
}

/// Writes at two nodes until one of them takes it.
async fn written(cluster: &impl Mortal, nodes: [usize; 2]) -> anyhow::Result<()> {
    let at = async |node| {
        while within(PATIENCE, Box::pin(cluster.write(node))).await.is_err() {
            pause(PAUSE).await;
        }
    };
    within(OUTAGE_MAX, async {
        tokio::select! {
            () = at(nodes[0]) => Ok(()),
            () = at(nodes[1]) => Ok(()),
        }
    })
    .await
}

/// A write that was handed on to the dead is lost, and this is what it costs.
const PATIENCE: Duration = Duration::from_millis(150);
const PAUSE: Duration = Duration::from_millis(5);
const OUTAGE_MAX: Duration = Duration::from_secs(120);
