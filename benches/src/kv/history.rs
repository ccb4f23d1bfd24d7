//! What the access history costs reads, logins and certificates that their mount does not store.
//!
//! Two clusters serve the same load at the same time, so that other load on the machine affects
//! both alike. Only one records. The CPU time includes batches and compaction.

use std::time::Duration;

use serde_json::json;

use super::{Arguments, Bench, Kind};
use crate::cluster::Cluster;
use crate::http::Repeat;
use crate::load::{self, Measurement, Mode, TABLE_HEADER};
use crate::{logins, pki};

const CLIENTS: usize = 32;
/// Fills the history's buffer once, so that each round sends as much as it records.
const WARM_UP: Duration = Duration::from_secs(10);

pub(super) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let mode = arguments.rate.map_or(Mode::ClosedLoop, Mode::FixedRate);
    println!("{TABLE_HEADER}");
    for (path, body) in [
        (READ, String::new()),
        (logins::APPROLE, logins::approle_body().to_string()),
        (pki::UNSTORED, pki::REQUEST.to_owned()),
    ] {
        let (on, off) = (Side::new(arguments, true).await?, Side::new(arguments, false).await?);
        let both = async |duration| {
            let measure = |side| Box::pin(Side::measure(side, path, &body, mode, duration));
            futures::try_join!(measure(&on), measure(&off))
        };
        both(WARM_UP).await?;
        let mut ratios = Vec::new();
        for _ in 0..arguments.schedule.turns() {
            let (with, without) = both(arguments.schedule.duration()).await?;
            println!("{}\n{}", with.row(), without.row());
            anyhow::ensure!(with.errors + without.errors == 0, "some requests failed");
            ratios.push(with.cpu_seconds_per_1000 / without.cpu_seconds_per_1000);
        }
        let mean = ratios.iter().sum::<f64>() / ratios.len() as f64;
        println!("| CPU per {path}, on to off: {mean:.3} (goal 1.05; rounds {ratios:.3?}) |");
        [on, off].into_iter().try_for_each(|side| side.cluster.stop())?;
    }
    Ok(())
}

/// A cluster with the history on or off.
struct Side {
    cluster: Cluster,
    bench: Bench,
}

impl Side {
    async fn new(arguments: &Arguments, is_on: bool) -> anyhow::Result<Self> {
        let cluster = Cluster::start_audited(arguments.tuning)?;
        let target = cluster.target()?;
        target.api().post("sys/config/access-history", json!({"enabled": is_on}));
        logins::prepare(target.api());
        pki::prepare(target.api());
        let prefix = if is_on { "history on: " } else { "history off: " };
        Ok(Self { bench: Bench::new(prefix, target, arguments).await?, cluster })
    }

    async fn measure(
        &self,
        path: &'static str,
        body: &str,
        mode: Mode,
        duration: Duration,
    ) -> anyhow::Result<Measurement> {
        let (name, root) = (format!("{}{path}", self.bench.prefix), self.cluster.target()?);
        if path == READ {
            let leader = &self.bench.target.nodes[..1];
            let readers = self.bench.workers(Kind::Read, CLIENTS, leader).await?;
            return load::run(&name, readers, mode, duration, &root.pids).await;
        }
        let token = if path == logins::APPROLE { "" } else { root.api().token() };
        let client =
            |connection| Repeat { connection, method: "PUT", path, body: body.to_owned().into() };
        let clients = root.nodes[0].with_token(token).workers(CLIENTS, client).await?;
        load::run(&name, clients, mode, duration, &root.pids).await
    }
}

const READ: &str = "read";
