//! What the leader's memory grows by with what it keeps, of us and of others.

use std::time::Duration;

use anyhow::ensure;
use serde_json::json;

use crate::cluster::{Cluster, Tuning};
use crate::etcd::Etcd;
use crate::http::Connection;
use crate::load::{self, Work};
use crate::openbao::OpenBao;
use crate::procfs::Memory;
use crate::runtime::pause;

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

/// Fills each with secrets and then with tokens, and prints what that took.
pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let openbao = OpenBao::start_if(arguments.openbao.as_deref(), 5).await?;
    let etcd = if arguments.etcd { Some(Etcd::start().await?) } else { None };
    let cluster = Cluster::start_audited(Tuning::default()).await?;
    let mut doors = vec![("conclaved", cluster.door().await?)];
    doors.extend(openbao.iter().map(|openbao| ("OpenBao", openbao.door())));
    println!("| MiB of the leader | after | resident | growth | anonymous | growth |");
    println!("|---|---|---|---|---|---|");
    for (what, kind) in [("secrets", Kind::Secret), ("tokens", Kind::Token)] {
        let mut filled = Vec::new();
        for (name, door) in &doors {
            filled.push((*name, door.pids[0], Memory::of(door.pids[0])?));
            let one = |connection| One { connection, kind };
            load::each(door.nodes[0].clients(CLIENTS, one).await?, arguments.count).await?;
            door.check_leader().await?;
        }
        if let (Some(etcd), Kind::Secret) = (&etcd, kind) {
            let leader = etcd.leader_pid()?;
            filled.push(("etcd", leader, Memory::of(leader)?));
            etcd.fill(arguments.count, VALUE_BYTES).await?;
        }
        pause(REST).await;
        for (name, leader, before) in filled {
            let Memory { resident, anonymous } = Memory::of(leader)?;
            println!(
                "| {name} | {} {what} | {resident:.0} | {:.0} | {anonymous:.0} | {:.0} |",
                arguments.count,
                resident - before.resident,
                anonymous - before.anonymous
            );
        }
    }
    if let Some(openbao) = openbao {
        openbao.stop().await?;
    }
    if let Some(etcd) = etcd {
        etcd.stop().await?;
    }
    cluster.stop().await
}

#[derive(Clone, Copy)]
enum Kind {
    Secret,
    Token,
}

/// One client, which makes one thing after the other.
struct One {
    connection: Connection,
    kind: Kind,
}

impl Work for One {
    async fn once(&mut self, turn: usize) -> anyhow::Result<()> {
        let (path, body) = match self.kind {
            Kind::Secret => {
                let value = json!({"data": {"v": "x".repeat(VALUE_BYTES)}});
                (format!("secret/data/apps/{turn}/settings"), value)
            }
            Kind::Token => {
                ("auth/token/create".to_owned(), json!({"policies": ["default"], "ttl": "24h"}))
            }
        };
        let (status, body) = self.connection.send("PUT", &path, body.to_string().into()).await?;
        ensure!(status == 200, "{path}: {status} {body:?}");
        Ok(())
    }
}

const VALUE_BYTES: usize = 300;
const CLIENTS: usize = 64;
/// Go collects what is left over after two minutes at the latest.
const REST: Duration = Duration::from_secs(130);
