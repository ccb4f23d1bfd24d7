//! Transit, JWT login and database credentials at the leader, over HTTP with TLS, on persistent
//! connections, with a file audit device on every node.

mod postgres;

use std::time::Duration;

use anyhow::ensure;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use conclave_testkit::{Api, Postgres};
use rcgen::SigningKey as _;
use serde_json::{Value, json};

use crate::cluster::Tuning;
use crate::http::{Connection, Repeat};
use crate::load::{self, Mode, Worker};
use crate::procfs::Memory;
use crate::rounds::{Rounds, Schedule};
use crate::runtime::sleep;
use crate::systems::{Peers, Systems};
use crate::target::Target;

/// `conclave-benches engines`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    schedule: Schedule,
    /// The number of transit keys whose memory is measured.
    #[arg(long, default_value_t = 10_000)]
    keys: usize,
    #[command(flatten)]
    peers: Peers,
}

/// Measures each load, then the memory of many keys.
pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let postgres = Postgres::start();
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256)?;
    let systems = Systems::start(&arguments.peers, Tuning::default(), 5)?;
    for (_, target) in &systems.targets {
        prepare(target.api(), &key);
        postgres::prepare(target.api(), &postgres);
    }
    let memory = memory_of_keys(&systems.targets[0].1, arguments.keys).await?;
    let item = json!({"plaintext": STANDARD.encode([7; 256])});
    let batch = json!({"batch_input": vec![&item; 1000]});
    let login = json!({"role": "bench", "jwt": jwt(&key)?});
    let mut rounds = Rounds::new(&arguments.schedule);
    for (name, path, body, clients, goal) in [
        ("encrypt 256 B", "transit/encrypt/bench", item.to_string(), 128, 6.0),
        ("batch of 1,000", "transit/encrypt/bench", batch.to_string(), 4, 4.0),
        ("JWT login, RS256", "auth/jwt/login", login.to_string(), 64, 5.0),
    ] {
        let body = Bytes::from(body);
        let series = rounds.alternate(&systems.targets, async |(prefix, target)| {
            let target = target.with_current_leader()?;
            let client =
                |connection| Repeat { connection, method: "PUT", path, body: body.clone() };
            let workers = target.nodes[0].workers(clients, client).await?;
            let (name, duration) = (format!("{prefix}{name}"), arguments.schedule.duration());
            load::run(&name, workers, Mode::ClosedLoop, duration, &target.pids).await
        });
        let series = series.await?;
        systems.compare_rates(&mut rounds, &series, goal);
    }
    postgres::compare(&mut rounds, &systems, &postgres, &arguments.schedule).await?;
    println!(
        "\n{} transit keys, each used once: the leader grew by {memory:.0} MiB",
        arguments.keys
    );
    systems.stop()?;
    rounds.finish()
}

fn prepare(root: &Api, key: &rcgen::KeyPair) {
    let role = json!({
        "role_type": "jwt", "user_claim": "sub", "bound_audiences": "bench",
        "token_policies": "bench", "token_ttl": "1h",
    });
    for (path, body) in [
        ("sys/mounts/transit", json!({"type": "transit"})),
        ("transit/keys/bench", json!({})),
        ("sys/auth/jwt", json!({"type": "jwt"})),
        ("auth/jwt/config", json!({"jwt_validation_pubkeys": [key.public_key_pem()]})),
        ("auth/jwt/role/bench", role),
    ] {
        root.post(path, body);
    }
}

fn jwt(key: &rcgen::KeyPair) -> anyhow::Result<String> {
    let encode = |part: Value| URL_SAFE_NO_PAD.encode(part.to_string());
    let claims = json!({"sub": "job", "aud": "bench", "iat": 1, "nbf": 1, "exp": u32::MAX});
    let signed = format!("{}.{}", encode(json!({"alg": "RS256"})), encode(claims));
    Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(key.sign(signed.as_bytes())?)))
}

/// The growth of the leader's resident memory in MiB.
async fn memory_of_keys(target: &Target, keys: usize) -> anyhow::Result<f64> {
    let before = Memory::of(target.pids[0])?.resident;
    load::run_once_each(target.nodes[0].workers(load::FILL_CLIENTS, NewKey).await?, keys).await?;
    // The allocator returns free pages after a second.
    sleep(Duration::from_secs(3)).await;
    Ok(Memory::of(target.pids[0])?.resident - before)
}

/// Creates a key and encrypts with it, so that the key is cached.
struct NewKey(Connection);

impl Worker for NewKey {
    async fn execute(&mut self, index: usize) -> anyhow::Result<()> {
        for (route, body) in [("keys", "{}"), ("encrypt", r#"{"plaintext": "YQ=="}"#)] {
            let path = format!("transit/{route}/key-{index}");
            let (status, body) = self.0.send("PUT", &path, body.into()).await?;
            ensure!(matches!(status, 200 | 204), "{path}: {status} {body:?}");
        }
        Ok(())
    }
}
