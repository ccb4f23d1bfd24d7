//! The leader's memory growth per secret and per token, in Conclave, OpenBao and etcd.

use std::time::Duration;

use serde_json::json;

use crate::cluster::{Cluster, Tuning};
use crate::etcd::Etcd;
use crate::http::Connection;
use crate::load::{self, Worker};
use crate::openbao::OpenBao;
use crate::procfs::Memory;
use crate::runtime::sleep;

/// `conclave-benches memory`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Number of 300 B secrets, and of tokens.
    #[arg(long, default_value_t = 100_000)]
    count: usize,
    /// Also measures OpenBao (the program at PATH).
    #[arg(long, value_name = "PATH", num_args = 0..=1, default_missing_value = "bao")]
    openbao: Option<std::path::PathBuf>,
    /// Also measures etcd (Debian's package `etcd-server`), which has no tokens of this kind.
    #[arg(long)]
    etcd: bool,
}

/// Fills each system with secrets and then with tokens, and prints its memory after each.
pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let openbao = OpenBao::start_if(arguments.openbao.as_deref(), 5)?;
    let etcd = if arguments.etcd { Some(Etcd::start().await?) } else { None };
    let cluster = Cluster::start_audited(Tuning::default())?;
    let mut targets = vec![("conclaved", cluster.target()?)];
    targets.extend(openbao.iter().map(|openbao| ("OpenBao", openbao.target())));
    println!("| MiB of the leader | after | resident | growth | anonymous | growth |");
    println!("|---|---|---|---|---|---|");
    for (noun, kind) in [("secrets", Kind::Secret), ("tokens", Kind::Token)] {
        let mut filled = Vec::new();
        for (name, target) in &targets {
            filled.push((*name, target.pids[0], Memory::of(target.pids[0])?));
            let worker = |connection| Creator { connection, kind };
            load::run_once_each(target.nodes[0].workers(CLIENTS, worker).await?, arguments.count)
                .await?;
            target.check_leader()?;
        }
        if let (Some(etcd), Kind::Secret) = (&etcd, kind) {
            let leader = etcd.leader_pid();
            filled.push(("etcd", leader, Memory::of(leader)?));
            etcd.fill(arguments.count, VALUE_BYTES).await?;
        }
        sleep(GC_WAIT).await;
        for (name, leader, before) in filled {
            let Memory { resident, anonymous } = Memory::of(leader)?;
            println!(
                "| {name} | {} {noun} | {resident:.0} | {:.0} | {anonymous:.0} | {:.0} |",
                arguments.count,
                resident - before.resident,
                anonymous - before.anonymous
            );
        }
    }
    drop(openbao);
    drop(etcd);
    cluster.stop()
}

#[derive(Clone, Copy)]
enum Kind {
    Secret,
    Token,
}

/// A client that creates secrets or tokens.
struct Creator {
    connection: Connection,
    kind: Kind,
}

impl Worker for Creator {
    async fn execute(&mut self, index: usize) -> anyhow::Result<()> {
        let (path, body) = match self.kind {
            Kind::Secret => {
                let value = json!({"data": {"v": "x".repeat(VALUE_BYTES)}});
                (format!("secret/data/apps/{index}/settings"), value)
            }
            Kind::Token => {
                ("auth/token/create".to_owned(), json!({"policies": ["default"], "ttl": "24h"}))
            }
        };
        self.connection.ok("PUT", &path, body.to_string().into()).await?;
        Ok(())
    }
}

const VALUE_BYTES: usize = 300;
const CLIENTS: usize = 64;
/// Go's runtime collects garbage at least every two minutes.
const GC_WAIT: Duration = Duration::from_secs(130);
