//! Transit, JWT login and database credentials at the leader, over HTTP with TLS, on persistent
//! connections, with a file audit device on every node.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use conclave_testkit::Postgres;
use rcgen::SigningKey as _;
use serde_json::{Value, json};

use crate::cluster::{Cluster, Tuning};
use crate::http::{Connection, Door, Http};
use crate::load::{self, Pace, Work};
use crate::openbao::OpenBao;
use crate::procfs::Memory;
use crate::rounds::{Goal, Schedule, Turns};
use crate::runtime::pause;

/// `conclave-benches engines`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    schedule: Schedule,
    /// The number of transit keys whose memory is measured.
    #[arg(long, default_value_t = 10_000)]
    keys: usize,
    /// Alternate with three nodes of this OpenBao program.
    #[arg(long, value_name = "PATH", num_args = 0..=1, default_missing_value = "bao")]
    openbao: Option<PathBuf>,
}

/// Measures each load, then the memory of many keys.
pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let postgres = Postgres::start();
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256)?;
    let openbao = OpenBao::start_if(arguments.openbao.as_deref(), 5).await?;
    let cluster = Cluster::start_audited(Tuning::default()).await?;
    let mut sides = vec![("", cluster.door().await?)];
    sides.extend(openbao.iter().map(|openbao| ("OpenBao: ", openbao.door())));
    for (_, door) in &sides {
        prepare(&door.nodes[0], &key, &postgres).await?;
    }
    let memory = memory_of_keys(&sides[0].1, arguments.keys).await?;
    let item = json!({"plaintext": STANDARD.encode([7; 256])});
    let batch = json!({"batch_input": vec![&item; 1000]});
    let login = json!({"role": "bench", "jwt": jwt(&key)?});
    let mut turns = Turns::begin(&arguments.schedule);
    for (name, method, path, body, clients, goal) in [
        ("encrypt 256 B", "PUT", "transit/encrypt/bench", item.to_string(), 128, 6.0),
        ("batch of 1,000", "PUT", "transit/encrypt/bench", batch.to_string(), 4, 4.0),
        ("JWT login, RS256", "PUT", "auth/jwt/login", login.to_string(), 64, 5.0),
        ("PostgreSQL credentials", "GET", "database/creds/bench", String::new(), 16, 1.0),
    ] {
        let body = Bytes::from(body);
        let taken = turns.take(&sides, async |(whose, door)| {
            let door = door.as_led_now().await?;
            let client = |connection| Repeat { connection, method, path, body: body.clone() };
            let works = door.nodes[0].clients(clients, client).await?;
            let (name, span) = (format!("{whose}{name}"), arguments.schedule.span());
            load::run(&name, works, Pace::Closed, span, &door.pids).await
        });
        if let [ours, theirs] = &taken.await?[..] {
            let ratio = ours.to(theirs, |turn| turn.per_second);
            turns.judge(&format!("{name}, to OpenBao's rate"), clients, ratio, Goal::AtLeast(goal));
        }
    }
    println!(
        "\n{} transit keys, each used once: the leader grew by {memory:.0} MiB",
        arguments.keys
    );
    if let Some(openbao) = openbao {
        openbao.stop().await?;
    }
    cluster.stop().await?;
    turns.end()
}

async fn prepare(root: &Http, key: &rcgen::KeyPair, postgres: &Postgres) -> anyhow::Result<()> {
    let role = json!({
        "role_type": "jwt", "user_claim": "sub", "bound_audiences": "bench",
        "token_policies": "bench", "token_ttl": "1h",
    });
    let connection = json!({
        "plugin_name": "postgresql-database-plugin", "allowed_roles": "*",
        "connection_url": postgres.connection_url(),
        "username": Postgres::SUPERUSER, "password": Postgres::PASSWORD,
    });
    let create =
        r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'"#;
    for (path, body) in [
        ("sys/mounts/transit", json!({"type": "transit"})),
        ("transit/keys/bench", json!({})),
        ("sys/auth/jwt", json!({"type": "jwt"})),
        ("auth/jwt/config", json!({"jwt_validation_pubkeys": [key.public_key_pem()]})),
        ("auth/jwt/role/bench", role),
        ("sys/mounts/database", json!({"type": "database"})),
        ("database/config/bench", connection),
        ("database/roles/bench", json!({"db_name": "bench", "creation_statements": [create]})),
    ] {
        let (status, body) = root.put(path, &body).await?;
        ensure!(matches!(status, 200 | 204), "{path}: {status} {body:?}");
    }
    Ok(())
}

fn jwt(key: &rcgen::KeyPair) -> anyhow::Result<String> {
    let encode = |part: Value| URL_SAFE_NO_PAD.encode(part.to_string());
    let claims = json!({"sub": "job", "aud": "bench", "iat": 1, "nbf": 1, "exp": u32::MAX});
    let signed = format!("{}.{}", encode(json!({"alg": "RS256"})), encode(claims));
    Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(key.sign(signed.as_bytes())?)))
}

/// The growth of the leader's resident memory in MiB.
async fn memory_of_keys(door: &Door, keys: usize) -> anyhow::Result<f64> {
    let before = Memory::of(door.pids[0])?.resident;
    load::each(door.nodes[0].clients(load::FILLERS, NewKey).await?, keys).await?;
    // The allocator returns free pages after a second.
    pause(Duration::from_secs(3)).await;
    Ok(Memory::of(door.pids[0])?.resident - before)
}

/// Creates a key and encrypts with it, so that the key is cached.
struct NewKey(Connection);

impl Work for NewKey {
    async fn once(&mut self, turn: usize) -> anyhow::Result<()> {
        for (route, body) in [("keys", "{}"), ("encrypt", r#"{"plaintext": "YQ=="}"#)] {
            let path = format!("transit/{route}/key-{turn}");
            let (status, body) = self.0.send("PUT", &path, body.into()).await?;
            ensure!(matches!(status, 200 | 204), "{path}: {status} {body:?}");
        }
        Ok(())
    }
}

/// A client that repeats one request.
struct Repeat {
    connection: Connection,
    method: &'static str,
    path: &'static str,
    body: Bytes,
}

impl Work for Repeat {
    async fn once(&mut self, _: usize) -> anyhow::Result<()> {
        let (status, body) =
            self.connection.send(self.method, self.path, self.body.clone()).await?;
        ensure!(status == 200, "{}: {status} {body:?}", self.path);
        Ok(())
    }
}
