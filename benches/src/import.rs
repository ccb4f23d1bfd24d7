//! The time and peak memory of `conclaved import-vault`, for a snapshot of a real Vault.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_testkit::{Api, Node, save_snapshot, start_raft_vault};
use serde_json::{Value, json};

use crate::procfs::{cpu_seconds, field_kib};
use crate::programs::conclaved;
use crate::runtime::now;

/// `conclave-benches import`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Number of KV version 2 secrets, and of tokens.
    #[arg(long, default_value = "100000")]
    size: std::num::NonZeroUsize,
    /// Keep the snapshot in this directory, and reuse it. Its tokens are valid for 32 days.
    #[arg(long, value_name = "DIRECTORY")]
    keep: Option<PathBuf>,
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let (size, temporary) = (arguments.size.get(), tempfile::tempdir()?);
    let kept = arguments.keep.as_deref().unwrap_or(temporary.path());
    let [snapshot, keys] = ["snap", "json"].map(|end| kept.join(format!("vault-{size}.{end}")));
    if !keys.exists() {
        fs::create_dir_all(kept)?;
        let (vault, shares) = start_raft_vault(&temporary.path().join("vault"), &json!({}));
        let token = fill(&vault.api, size);
        save_snapshot(&vault.api, &snapshot);
        fs::write(&keys, json!({"shares": shares, "token": token}).to_string())?;
    }

    let mut node = Node::new(&conclaved()?, &temporary.path().join("conclave"), "one")?;
    let (Usage { time, cpu_seconds, peak_kib }, result) = import(&node, &snapshot, &keys)?;
    println!(
        "{size} secrets and {size} tokens, from a snapshot of {} MiB: {:.1} s, \
         {cpu_seconds:.1} s of CPU, peak memory {} MiB",
        fs::metadata(&snapshot)?.len() >> 20,
        time.as_secs_f64(),
        peak_kib >> 10
    );

    let started = now();
    node.start()?;
    node.unseal(&serde_json::from_value::<Vec<String>>(result["unseal_keys_b64"].clone())?);
    let keys: Value = serde_json::from_slice(&fs::read(keys)?)?;
    let client = node.api.with_token(keys["token"].as_str().context("no token")?);
    client.retrying(&[503]).get(&format!("secret/data/{}", name(size - 1)));
    println!("an old token read a secret {:.1} s after the start", started.elapsed().as_secs_f64());
    Ok(())
}

/// Returns one of the tokens.
fn fill(vault: &Api, size: usize) -> Value {
    let policy = r#"path "secret/data/*" { capabilities = ["read"] }"#;
    vault.post("sys/policies/acl/app", json!({"policy": policy}));
    vault.post("sys/mounts/secret", json!({"type": "kv-v2"}));
    let write = |index: usize| {
        let secret = json!({"data": {"value": format!("{index:0VALUE_BYTES$}")}});
        vault.retrying(&[400]).post(&format!("secret/data/{}", name(index)), secret);
        vault.post("auth/token/create", json!({"policies": ["app"]}))["auth"]["client_token"].take()
    };
    std::thread::scope(|scope| {
        for first in 1..=CLIENTS {
            scope.spawn(move || (first..size).step_by(CLIENTS).map(write).for_each(drop));
        }
    });
    write(0)
}

fn name(index: usize) -> String {
    format!("team-{}/app-{index}", index % 100)
}

#[derive(Default)]
struct Usage {
    time: Duration,
    cpu_seconds: f64,
    /// Resident memory.
    peak_kib: u64,
}

/// Also returns the output.
fn import(node: &Node, snapshot: &Path, keys: &Path) -> anyhow::Result<(Usage, Value)> {
    let output = node.directory().join("import.json");
    let mut command = Command::new(&node.program);
    command
        .args(["import-vault", "--format=json", "--config"])
        .arg(&node.config_file)
        .arg(snapshot);
    let (started, mut usage) = (now(), Usage::default());
    let mut child = command.stdin(File::open(keys)?).stdout(File::create(&output)?).spawn()?;
    let status = loop {
        let status = fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap_or_default();
        usage.peak_kib = field_kib(&status, "VmHWM:").unwrap_or(usage.peak_kib);
        usage.cpu_seconds = cpu_seconds(&[child.id()])?;
        match child.try_wait()? {
            Some(status) => break status,
            None => std::thread::sleep(Duration::from_millis(20)),
        }
    };
    let result: Value = serde_json::from_slice(&fs::read(output)?).unwrap_or_default();
    ensure!(status.success(), "the import ended with {status}: {:#}", result["report"]);
    Ok((Usage { time: started.elapsed(), ..usage }, result))
}

const CLIENTS: usize = 64;
const VALUE_BYTES: usize = 300;
