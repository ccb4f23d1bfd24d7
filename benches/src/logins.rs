//! Token creation by AppRole login, by another token and by password login. It uses persistent
//! HTTPS connections, with a file audit device on every node.

use std::time::Duration;

use bytes::Bytes;
use conclave_testkit::Api;
use serde_json::{Value, json};

use crate::cluster::Tuning;
use crate::http::Repeat;
use crate::load::{self, Measurement, Mode};
use crate::rounds::{Rounds, Schedule};
use crate::systems::{Peers, Systems};
use crate::target::Target;

/// `conclave-benches logins`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    schedule: Schedule,
    /// Client counts. Each client has its own connection and one request in flight.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 64])]
    #[arg(value_parser = crate::rounds::positive)]
    clients: Vec<usize>,
    #[command(flatten)]
    peers: Peers,
}

/// Measures each kind at the leader, and then reads during a flood of password logins.
pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let systems = Systems::start(&arguments.peers, Tuning::default(), 1)?;
    let targets = &systems.targets;
    for (_, target) in targets {
        prepare(target.api());
    }
    let mut rounds = Rounds::new(&arguments.schedule);
    for (name, path, body) in [
        ("AppRole login", APPROLE, approle_body()),
        ("token create", CREATE, json!({"policies": ["bench"], "ttl": "1h"})),
        ("userpass login", USERPASS, json!({"password": PASSWORD})),
    ] {
        let body = Bytes::from(body.to_string());
        for &clients in &arguments.clients {
            let clients =
                if path == USERPASS { clients.min(USERPASS_CLIENTS_MAX) } else { clients };
            let series = rounds.alternate(targets, async |(prefix, target)| {
                let root = &target.nodes[0];
                let caller = if path == CREATE { root.clone() } else { root.with_token("") };
                let worker =
                    |connection| Repeat { connection, method: "PUT", path, body: body.clone() };
                let workers = caller.workers(clients, worker).await?;
                let (name, duration) = (format!("{prefix}{name}"), arguments.schedule.duration());
                load::run(&name, workers, Mode::ClosedLoop, duration, &target.pids).await
            });
            let series = series.await?;
            if path != CREATE && clients > 1 {
                systems.compare_rates(
                    &mut rounds,
                    &series,
                    if path == APPROLE { 9.0 } else { 1.0 },
                );
            }
        }
    }
    let floods = targets.iter().flat_map(|system| [(system, 0), (system, USERPASS_CLIENTS_MAX)]);
    let floods = Vec::from_iter(floods.chain([(&targets[0], FLOOD_CLIENTS)]));
    let duration = arguments.schedule.duration();
    rounds
        .alternate(&floods, async |&(system, clients)| {
            read_beside_logins(system, clients, duration).await
        })
        .await?;
    for (_, target) in targets {
        target.check_leader()?;
    }
    systems.stop()?;
    rounds.finish()
}

/// Measures reads at a fixed rate while `clients` log in with a password as fast as they can.
async fn read_beside_logins(
    (prefix, target): &(&str, Target),
    clients: usize,
    duration: Duration,
) -> anyhow::Result<Measurement> {
    let body = Bytes::from(json!({"password": PASSWORD}).to_string());
    let login =
        |connection| Repeat { connection, method: "PUT", path: USERPASS, body: body.clone() };
    let read = |connection| Repeat { connection, method: "GET", path: SECRET, body: Bytes::new() };
    let logins = target.nodes[0].with_token("").workers(clients, login).await?;
    let reads = target.nodes[0].workers(READ_CLIENTS, read).await?;
    let name = format!("{prefix}read beside {clients} userpass clients");
    let (reads, logins) = tokio::try_join!(
        load::run(&name, reads, Mode::FixedRate(READ_RATE), duration, &target.pids),
        load::run(USERPASS, logins, Mode::ClosedLoop, duration, &target.pids),
    )?;
    Ok(Measurement { errors: reads.errors + logins.errors, ..reads })
}

/// The body of a login to the role that [`prepare`] creates.
pub(crate) fn approle_body() -> Value {
    json!({"role_id": "bench", "secret_id": PASSWORD})
}

/// Creates a secret, a user, and a role whose secret ID has unlimited uses.
pub(crate) fn prepare(root: &Api) {
    let role = json!({"token_policies": "bench", "token_ttl": "1h"});
    let user = json!({"token_policies": "bench", "token_ttl": "1h", "password": PASSWORD});
    for (path, body) in [
        (SECRET, json!({"data": {"key": "value"}})),
        ("sys/auth/approle", json!({"type": "approle"})),
        ("sys/auth/userpass", json!({"type": "userpass"})),
        ("auth/userpass/users/bench", user),
        ("auth/approle/role/bench", role),
        ("auth/approle/role/bench/role-id", json!({"role_id": "bench"})),
        ("auth/approle/role/bench/custom-secret-id", json!({"secret_id": PASSWORD})),
    ] {
        root.post(path, body);
    }
}

const SECRET: &str = "secret/data/bench";
const READ_RATE: u32 = 300;
const READ_CLIENTS: usize = 16;
const FLOOD_CLIENTS: usize = 64;
pub(crate) const APPROLE: &str = "auth/approle/login";
const USERPASS: &str = "auth/userpass/login/bench";
/// With more clients, OpenBao misses heartbeats and loses its leader.
const USERPASS_CLIENTS_MAX: usize = 8;
const CREATE: &str = "auth/token/create";
const PASSWORD: &str = "correct horse battery staple";
