//! How long writes fail after the leader is killed, in Conclave and its peers.

use std::time::Duration;

use anyhow::ensure;

use crate::cluster::Cluster;
use crate::etcd::Etcd;
use crate::openbao::OpenBao;
use crate::runtime::{now, sleep, timeout};

/// `conclave-benches fail-over`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Number of leader kills.
    #[arg(long, default_value_t = 10)]
    kills: usize,
    /// Also measure this OpenBao program, with its fastest and its default timing.
    #[arg(long, value_name = "PATH", num_args = 0..=1, default_missing_value = "bao")]
    openbao: Option<std::path::PathBuf>,
    /// The same for this Vault program.
    #[arg(long, value_name = "PATH")]
    vault: Option<std::path::PathBuf>,
    /// Also measure etcd (Debian's package `etcd-server`).
    #[arg(long)]
    etcd: bool,
}

/// Kills leaders, and prints each system's median and worst time.
pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let kills = arguments.kills;
    println!("kill -9 of the leader to the next write, median and worst of {kills} in ms:");
    let mut cluster = Cluster::start_auto_unseal()?;
    report("conclaved", &mut cluster, kills).await?;
    cluster.stop()?;
    if arguments.etcd {
        report("etcd", &mut Etcd::start().await?, kills).await?;
    }
    for (name, program, start) in [
        ("OpenBao", &arguments.openbao, OpenBao::start as fn(&_, _) -> _),
        ("Vault", &arguments.vault, OpenBao::start_unaudited_vault),
    ] {
        let Some(program) = program else { continue };
        for multiplier in [1, 5] {
            let name = format!("{name}, performance_multiplier = {multiplier}");
            report(&name, &mut start(program, multiplier)?, kills).await?;
        }
    }
    Ok(())
}

async fn report(name: &str, cluster: &mut impl Killable, kills: usize) -> anyhow::Result<()> {
    let times = sorted_times_ms(cluster, kills).await?;
    println!("  {name}: {:.0}, {:.0}", times[kills / 2], times[kills - 1]);
    Ok(())
}

/// A three-node cluster whose nodes can be killed and restarted.
pub(crate) trait Killable {
    /// How long all nodes must have run before a kill gives a representative time.
    fn settling_time(&self) -> Duration {
        Duration::from_secs(2)
    }
    /// Waits for a leader, and returns its index.
    async fn find_leader(&self) -> anyhow::Result<usize>;
    /// Sends one small write to any node, on a new connection.
    async fn write(&self, node: usize) -> anyhow::Result<()>;
    /// Sends `SIGKILL` to a node.
    fn kill(&mut self, node: usize) -> anyhow::Result<()>;
    /// Restarts a killed node, and waits until it has rejoined.
    async fn restart(&mut self, node: usize) -> anyhow::Result<()>;
}

/// The median time from `kill -9` of the leader to the first write that another node acknowledges,
/// in milliseconds.
pub(crate) async fn median_ms(cluster: &mut impl Killable, kills: usize) -> anyhow::Result<f64> {
    Ok(sorted_times_ms(cluster, kills).await?[kills / 2])
}

async fn sorted_times_ms(cluster: &mut impl Killable, kills: usize) -> anyhow::Result<Vec<f64>> {
    ensure!(kills > 0, "--kills must be positive");
    let mut times = Vec::new();
    for _ in 0..kills {
        sleep(cluster.settling_time()).await;
        let leader = cluster.find_leader().await?;
        let [one, other] = [(leader + 1) % 3, (leader + 2) % 3];
        write_at_either(cluster, [one, one]).await?;
        write_at_either(cluster, [other, other]).await?;
        let started = now();
        cluster.kill(leader)?;
        write_at_either(cluster, [one, other]).await?;
        times.push(started.elapsed().as_secs_f64() * 1e3);
        cluster.restart(leader).await?;
    }
    times.sort_by(f64::total_cmp);
    Ok(times)
}

/// Retries a write at two nodes concurrently, until either succeeds.
async fn write_at_either(cluster: &impl Killable, nodes: [usize; 2]) -> anyhow::Result<()> {
    let retry_at = async |node| {
        while timeout(ATTEMPT_MAX, Box::pin(cluster.write(node))).await.is_err() {
            sleep(RETRY_INTERVAL).await;
        }
    };
    timeout(OUTAGE_MAX, async {
        tokio::select! {
            () = retry_at(nodes[0]) => Ok(()),
            () = retry_at(nodes[1]) => Ok(()),
        }
    })
    .await
}

/// A write that was forwarded to the dead leader gets no response, and is retried after this long.
const ATTEMPT_MAX: Duration = Duration::from_millis(150);
const RETRY_INTERVAL: Duration = Duration::from_millis(5);
const OUTAGE_MAX: Duration = Duration::from_secs(120);
