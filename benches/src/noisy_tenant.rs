//! One tenant's read latency while another tenant sends the costliest requests that the limits allow.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use hdrhistogram::Histogram;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use serde_json::{Value, json};

use crate::cluster::{Cluster, Tuning};
use crate::http::{Connection, Http};
use crate::runtime::{Alarm, now, pause, task, within};

/// `conclave-benches noisy-tenant`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Seconds of reads, first on the idle cluster and then beside the noisy tenant.
    #[arg(long, default_value_t = 10)]
    seconds: u32,
    /// The quiet tenant's reads per second.
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Concurrent clients for each kind of costly request.
    #[arg(long, default_value_t = 4)]
    clients: usize,
    /// Send only the kinds whose name contains this text.
    #[arg(long, value_name = "TEXT", default_value = "")]
    only: String,
    /// Run another build of `conclaved`.
    #[arg(long, value_name = "PATH")]
    program: Option<std::path::PathBuf>,
}

/// One kind of costly request.
#[derive(Clone)]
struct Noise {
    name: &'static str,
    method: &'static str,
    path: String,
    body: Bytes,
    status: u16,
}

/// Both tenants use the leader, which has a file audit device.
pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let Arguments { seconds, rate, clients, only, program } = arguments;
    let program = program.map_or_else(crate::programs::conclaved, Ok)?;
    let cluster = Cluster::start_audited_build(program, Tuning::default()).await?;
    let door = cluster.door().await?;
    let root = &door.nodes[0];
    let mut reader = prepare_quiet(root).await?.connect().await?;
    let noisy = prepare_noisy(root).await?;
    let mut kinds = noise()?;
    kinds.retain(|kind| kind.name.contains(&only));

    read(&mut reader, rate, WARM_UP_SECONDS).await?;
    let idle = read(&mut reader, rate, seconds).await?;
    let span = Duration::from_secs((WARM_UP_SECONDS + seconds).into());
    let thread =
        std::thread::Builder::new().spawn(move || make_noise(&noisy, kinds, clients, span))?;
    pause(Duration::from_secs(WARM_UP_SECONDS.into())).await;
    let loaded = read(&mut reader, rate, seconds).await?;
    let served = thread.join().ok().context("the noisy tenant panicked")??;
    door.check_leader().await?;

    println!("| the noisy tenant's requests | clients | completed |\n|---|---|---|");
    served.iter().for_each(|(name, count)| println!("| {name} | {clients} | {count} |"));
    println!("\n| the quiet tenant's reads | p50 ms | p99 ms | max ms |\n|---|---|---|---|");
    let ms =
        |latencies: &Histogram<u64>, quantile| latencies.value_at_quantile(quantile) as f64 / 1e3;
    for (name, latencies) in [("idle", &idle), ("beside the noisy tenant", &loaded)] {
        let [p50, p99, max] = [0.5, 0.99, 1.0].map(|quantile| ms(latencies, quantile));
        println!("| {name} | {p50:.2} | {p99:.2} | {max:.2} |");
    }
    let ratio = ms(&loaded, 0.99) / ms(&idle, 0.99);
    let verdict = if ratio <= RATIO_MAX { "met" } else { "missed" };
    println!(
        "\np99 is {ratio:.2} times its idle value; the goal of at most {RATIO_MAX} is {verdict}"
    );
    cluster.stop().await
}

/// Latencies in microseconds. Each counts from when its read was due, so a stall counts in full.
async fn read(reader: &mut Connection, rate: u32, seconds: u32) -> anyhow::Result<Histogram<u64>> {
    let (mut latencies, alarm, began) = (Histogram::new(3)?, Alarm::new()?, now());
    for number in 0..rate * seconds {
        let due = began + Duration::from_secs(1) * number / rate;
        alarm.at(due).await?;
        let (status, body) = reader.send("GET", "quiet/secret/data/app", Bytes::new()).await?;
        ensure!(status == 200, "a read failed: {status} {body:?}");
        latencies.record(due.elapsed().as_micros().try_into()?)?;
    }
    Ok(latencies)
}

/// Runs on its own thread at the lowest priority, because these clients stand for other machines.
/// Returns how many requests of each kind completed.
fn make_noise(
    tenant: &Http,
    kinds: Vec<Noise>,
    clients: usize,
    span: Duration,
) -> anyhow::Result<BTreeMap<&'static str, usize>> {
    rustix::process::setpriority_process(None, 19)?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let copies = kinds.into_iter().flat_map(|kind| vec![kind; clients]);
        let tasks = copies.map(|kind| (kind.name, task(repeat(tenant.clone(), kind, span))));
        let mut served = BTreeMap::new();
        for (name, task) in Vec::from_iter(tasks) {
            *served.entry(name).or_default() += task.await??;
        }
        Ok(served)
    })
}

/// Hangs up on the request that is in progress after `span`.
async fn repeat(tenant: Http, noise: Noise, span: Duration) -> anyhow::Result<usize> {
    let (began, mut connection, mut served) = (now(), tenant.connect().await?, 0);
    while let Some(left) = span.checked_sub(began.elapsed()) {
        let sent = connection.send(noise.method, &noise.path, noise.body.clone());
        match within(left, sent).await {
            Ok((status, _)) if status == noise.status => served += 1,
            // The tenant has exceeded its share.
            Ok((429, _)) => pause(Duration::from_millis(100)).await,
            Ok((status, body)) => anyhow::bail!("{}: {status} {body:?}", noise.name),
            Err(error) if began.elapsed() < span => return Err(error),
            Err(_) => break,
        }
    }
    Ok(served)
}

async fn prepare_quiet(root: &Http) -> anyhow::Result<Http> {
    put(root, "sys/namespaces/quiet", json!({})).await?;
    put(root, "quiet/sys/mounts/secret", json!({"type": "kv-v2"})).await?;
    put(root, "quiet/secret/data/app", json!({"data": {"value": "a".repeat(300)}})).await?;
    let policy = json!({"policy": r#"path "secret/data/*" { capabilities = ["read"] }"#});
    put(root, "quiet/sys/policies/acl/app", policy).await?;
    as_token(root, &put(root, "quiet/auth/token/create", json!({"policies": ["app"]})).await?)
}

/// The tenant's token belongs to an entity with 15 KB of metadata.
async fn prepare_noisy(root: &Http) -> anyhow::Result<Http> {
    put(root, "sys/namespaces/noisy", json!({})).await?;
    let claims = |count| {
        let template = vec!["{{identity.entity.metadata}}"; count].join(",");
        json!({"key": "key", "template": format!(r#"{{"a": [{template}]}}"#)})
    };
    let charsets = r#"rule "charset" { charset = "abcdefghij", min-chars = 1 }"#.repeat(32);
    for (path, body) in [
        (
            "sys/policies/acl/all",
            json!({"policy": r#"path "*" { capabilities = ["read", "create", "update"] }"#}),
        ),
        ("sys/policies/password/long", json!({"policy": format!("length = 100\n{charsets}")})),
        ("sys/auth/userpass", json!({"type": "userpass"})),
        ("auth/userpass/users/user", json!({"password": "password", "policies": "all"})),
        ("sys/mounts/pki", json!({"type": "pki"})),
        ("pki/root/generate/internal", json!({"common_name": "root", "key_type": "ec"})),
        ("sys/mounts/ssh", json!({"type": "ssh"})),
        ("ssh/config/ca", json!({"key_type": "ed25519"})),
        (
            "ssh/roles/any",
            json!({"key_type": "ca", "allow_user_certificates": true, "default_user": "a"}),
        ),
        ("sys/mounts/totp", json!({"type": "totp"})),
        ("sys/mounts/transit", json!({"type": "transit"})),
        ("transit/keys/aes", json!({})),
        ("transit/keys/ec", json!({"type": "ecdsa-p521"})),
        ("identity/oidc/key/key", json!({"algorithm": "ES256", "allowed_client_ids": "*"})),
        ("identity/oidc/role/large", claims(30)),
        ("identity/oidc/role/oversized", claims(2200)),
    ] {
        put(root, &format!("noisy/{path}"), body).await?;
    }
    let login =
        put(root, "noisy/auth/userpass/login/user", json!({"password": "password"})).await?;
    let entity = login["auth"]["entity_id"].as_str().context("no entity")?;
    let metadata = Value::from_iter((0..30).map(|key| (format!("key-{key}"), "a".repeat(500))));
    put(root, &format!("noisy/identity/entity/id/{entity}"), json!({"metadata": metadata})).await?;
    as_token(root, &login)
}

fn noise() -> anyhow::Result<Vec<Noise>> {
    let batch = |field: &str, items| json!({"batch_input": vec![json!({field: "AAAA"}); items]});
    let barcode = json!({"generate": true, "issuer": "a", "account_name": "a", "qr_size": 2048});
    let kinds = [
        ("RSA-8192 keys", "ssh/issue/any", json!({"key_type": "rsa", "key_bits": 8192}), 200),
        ("password logins", "auth/userpass/login/user", json!({"password": "password"}), 200),
        ("password policy with 32 rules", "sys/policies/password/long/generate", Value::Null, 200),
        ("template of 450 KB", "identity/oidc/token/large", Value::Null, 200),
        ("template beyond the limit", "identity/oidc/token/oversized", Value::Null, 400),
        (
            "imports of 200 CAs",
            "pki/issuers/import/cert",
            json!({"pem_bundle": authorities()?}),
            200,
        ),
        ("reads of the CA among them", "pki/ca/pem", Value::Null, 200),
        ("batches of 5,000 encryptions", "transit/encrypt/aes", batch("plaintext", 5000), 200),
        ("batches of 1,000 P-521 signatures", "transit/sign/ec", batch("input", 1000), 200),
        ("QR codes of 2,048 pixels", "totp/keys/key", barcode, 200),
    ];
    let kinds = kinds.map(|(name, path, body, status)| {
        let (method, body) =
            if body.is_null() { ("GET", String::new()) } else { ("PUT", body.to_string()) };
        Noise { name, method, path: format!("noisy/{path}"), body: body.into(), status }
    });
    Ok(kinds.into())
}

/// Self-signed CAs with one subject, which name no issuer key.
fn authorities() -> anyhow::Result<String> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    (0..200).map(|_| Ok(params.self_signed(&KeyPair::generate()?)?.pem())).collect()
}

async fn put(root: &Http, path: &str, body: Value) -> anyhow::Result<Value> {
    let (status, body) = root.put(path, &body).await?;
    ensure!(matches!(status, 200 | 204), "{path}: {status} {body:?}");
    Ok(serde_json::from_slice(&body).unwrap_or_default())
}

fn as_token(root: &Http, login: &Value) -> anyhow::Result<Http> {
    Ok(root.with_token(login["auth"]["client_token"].as_str().context("no token")?))
}

const WARM_UP_SECONDS: u32 = 2;
const RATIO_MAX: f64 = 3.0;
