//! One tenant's read latency while another tenant sends the costliest requests that the limits allow.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use conclave_testkit::Api;
use hdrhistogram::Histogram;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use serde_json::{Value, json};

use crate::cluster::{Cluster, Tuning};
use crate::http::{Connection, HttpClient};
use crate::runtime::{Timer, now, sleep, spawn, timeout};
use crate::token;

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
    let cluster = Cluster::start_audited_build(&program, Tuning::default())?;
    let target = cluster.target()?;
    let root = &target.nodes[0];
    let mut reader = root.with_token(&prepare_quiet(&root.api)?).connect().await?;
    let noisy = root.with_token(&prepare_noisy(&root.api)?);
    let mut kinds = noise()?;
    kinds.retain(|kind| kind.name.contains(&only));

    read(&mut reader, rate, WARM_UP_SECONDS).await?;
    let idle = read(&mut reader, rate, seconds).await?;
    let duration = Duration::from_secs((WARM_UP_SECONDS + seconds).into());
    let thread =
        std::thread::Builder::new().spawn(move || make_noise(&noisy, kinds, clients, duration))?;
    sleep(Duration::from_secs(WARM_UP_SECONDS.into())).await;
    let loaded = read(&mut reader, rate, seconds).await?;
    let served = thread.join().ok().context("the noisy tenant panicked")??;
    target.check_leader()?;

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
    cluster.stop()
}

/// Returns latencies in microseconds. They count from each read's scheduled time, so a stall counts
/// in full.
async fn read(reader: &mut Connection, rate: u32, seconds: u32) -> anyhow::Result<Histogram<u64>> {
    let (mut latencies, timer, started) = (Histogram::new(3)?, Timer::new()?, now());
    for number in 0..rate * seconds {
        let due = started + Duration::from_secs(1) * number / rate;
        timer.sleep_until(due).await?;
        reader.ok("GET", "quiet/secret/data/app", Bytes::new()).await?;
        latencies.record(due.elapsed().as_micros().try_into()?)?;
    }
    Ok(latencies)
}

/// Runs on its own thread at the lowest priority, because these clients simulate other machines.
/// Returns how many requests of each kind completed.
fn make_noise(
    tenant: &HttpClient,
    kinds: Vec<Noise>,
    clients: usize,
    duration: Duration,
) -> anyhow::Result<BTreeMap<&'static str, usize>> {
    rustix::process::setpriority_process(None, 19)?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let copies = kinds.into_iter().flat_map(|kind| vec![kind; clients]);
        let tasks = copies.map(|kind| (kind.name, spawn(repeat(tenant.clone(), kind, duration))));
        let mut served = BTreeMap::new();
        for (name, task) in Vec::from_iter(tasks) {
            *served.entry(name).or_default() += task.await??;
        }
        Ok(served)
    })
}

/// Repeats a request for `duration`, then abandons the one in flight.
async fn repeat(tenant: HttpClient, noise: Noise, duration: Duration) -> anyhow::Result<usize> {
    let (started, mut connection, mut served) = (now(), tenant.connect().await?, 0);
    while let Some(left) = duration.checked_sub(started.elapsed()) {
        let sent = connection.send(noise.method, &noise.path, noise.body.clone());
        match timeout(left, sent).await {
            Ok((status, _)) if status == noise.status => served += 1,
            // The tenant has exceeded its share.
            Ok((429, _)) => sleep(Duration::from_millis(100)).await,
            Ok((status, body)) => anyhow::bail!("{}: {status} {body:?}", noise.name),
            Err(error) if started.elapsed() < duration => return Err(error),
            Err(_) => break,
        }
    }
    Ok(served)
}

/// Returns the tenant's token.
fn prepare_quiet(root: &Api) -> anyhow::Result<String> {
    root.post("sys/namespaces/quiet", json!({}));
    root.post("quiet/sys/mounts/secret", json!({"type": "kv-v2"}));
    root.post("quiet/secret/data/app", json!({"data": {"value": "a".repeat(300)}}));
    let policy = json!({"policy": r#"path "secret/data/*" { capabilities = ["read"] }"#});
    root.post("quiet/sys/policies/acl/app", policy);
    token::from_response(&root.post("quiet/auth/token/create", json!({"policies": ["app"]})))
}

/// Returns the tenant's token, which belongs to an entity with 15 KB of metadata.
fn prepare_noisy(root: &Api) -> anyhow::Result<String> {
    root.post("sys/namespaces/noisy", json!({}));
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
        root.post(&format!("noisy/{path}"), body);
    }
    let login = root.post("noisy/auth/userpass/login/user", json!({"password": "password"}));
    let entity = login["auth"]["entity_id"].as_str().context("no entity")?;
    let metadata = Value::from_iter((0..30).map(|key| (format!("key-{key}"), "a".repeat(500))));
    root.post(&format!("noisy/identity/entity/id/{entity}"), json!({"metadata": metadata}));
    token::from_response(&login)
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
        ("imports of 200 CAs", "pki/issuers/import/cert", json!({"pem_bundle": ca_bundle()?}), 200),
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

/// Self-signed CAs with the same subject and no authority key identifier.
fn ca_bundle() -> anyhow::Result<String> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    (0..200).map(|_| Ok(params.self_signed(&KeyPair::generate()?)?.pem())).collect()
}

const WARM_UP_SECONDS: u32 = 2;
const RATIO_MAX: f64 = 3.0;
