//! What makes tokens: machines that log in by AppRole, a token that makes others, and people with
//! passwords. Over HTTP with TLS on connections that are kept, and with an audit log of every node in a
//! file.

use anyhow::ensure;
use bytes::Bytes;
use serde_json::json;

use crate::cluster::{Cluster, Tuning};
use crate::http::{Connection, Http};
use crate::load::{self, Pace, Work};
use crate::openbao::OpenBao;
use crate::rounds::{Goal, Schedule, Turns};

/// `conclave-benches logins`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    schedule: Schedule,
    /// Client counts. Each client has its own connection and one request in flight.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 64])]
    clients: Vec<usize>,
    /// Alternate with three nodes of this OpenBao program.
    #[arg(long, value_name = "PATH", num_args = 0..=1, default_missing_value = "bao")]
    openbao: Option<std::path::PathBuf>,
}

/// Measures each at the leader.
pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let openbao = OpenBao::start_if(arguments.openbao.as_deref(), 1).await?;
    let cluster = Cluster::start_audited(Tuning::default()).await?;
    let mut sides = vec![("", cluster.door().await?)];
    sides.extend(openbao.iter().map(|openbao| ("OpenBao: ", openbao.door())));
    for (_, door) in &sides {
        prepare(&door.nodes[0]).await?;
    }
    let mut turns = Turns::begin(&arguments.schedule);
    for (name, path, body) in [
        ("AppRole login", APPROLE, json!({"role_id": "bench", "secret_id": PASSWORD})),
        ("token create", CREATE, json!({"policies": ["bench"], "ttl": "1h"})),
        ("userpass login", USERPASS, json!({"password": PASSWORD})),
    ] {
        let body = Bytes::from(body.to_string());
        for &clients in &arguments.clients {
            let clients =
                if path == USERPASS { clients.min(USERPASS_CLIENTS_MAX) } else { clients };
            let taken = turns.take(&sides, async |(whose, door)| {
                let root = &door.nodes[0];
                let caller = if path == CREATE { root.clone() } else { root.with_token("") };
                let one = |connection| One { connection, path, body: body.clone() };
                let works = caller.clients(clients, one).await?;
                let (name, span) = (format!("{whose}{name}"), arguments.schedule.span());
                load::run(&name, works, Pace::Closed, span, &door.pids).await
            });
            if let ([ours, theirs], APPROLE, 2..) = (&taken.await?[..], path, clients) {
                let ratio = ours.to(theirs, |turn| turn.per_second);
                turns.judge(
                    "AppRole logins/s, relative to OpenBao",
                    clients,
                    ratio,
                    Goal::AtLeast(6.0),
                );
            }
        }
    }
    for (_, door) in &sides {
        door.check_leader().await?;
    }
    if let Some(openbao) = openbao {
        openbao.stop().await?;
    }
    cluster.stop().await?;
    turns.end()
}

/// One client, which asks for the same again and again.
struct One {
    connection: Connection,
    path: &'static str,
    body: Bytes,
}

impl Work for One {
    async fn once(&mut self, _: usize) -> anyhow::Result<()> {
        let (status, body) = self.connection.send("PUT", self.path, self.body.clone()).await?;
        ensure!(status == 200, "{}: {status} {body:?}", self.path);
        Ok(())
    }
}

/// A user, and a role with a secret id for any number of logins.
async fn prepare(root: &Http) -> anyhow::Result<()> {
    let yields = json!({"token_policies": "bench", "token_ttl": "1h"});
    let user = json!({"token_policies": "bench", "token_ttl": "1h", "password": PASSWORD});
    for (path, body) in [
        ("sys/auth/approle", json!({"type": "approle"})),
        ("sys/auth/userpass", json!({"type": "userpass"})),
        ("auth/userpass/users/bench", user),
        ("auth/approle/role/bench", yields),
        ("auth/approle/role/bench/role-id", json!({"role_id": "bench"})),
        ("auth/approle/role/bench/custom-secret-id", json!({"secret_id": PASSWORD})),
    ] {
        let (status, body) = root.put(path, &body).await?;
        ensure!(matches!(status, 200 | 204), "{path}: {status} {body:?}");
    }
    Ok(())
}

const APPROLE: &str = "auth/approle/login";
const USERPASS: &str = "auth/userpass/login/bench";
/// More of them keep OpenBao from its heartbeats, and it loses its leader.
const USERPASS_CLIENTS_MAX: usize = 8;
const CREATE: &str = "auth/token/create";
const PASSWORD: &str = "correct horse battery staple";
