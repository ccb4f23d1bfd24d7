//! Starts `conclave agent` and `vault agent` in turn, with one configuration and one cluster.
//! Each logs in with AppRole over TLS and renders one KV secret per template.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};

use crate::cluster::{Cluster, Tuning};
use crate::procfs::Memory;
use crate::programs;
use crate::runtime::{now, sleep};

/// `conclave-benches agent`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The Vault program to compare with.
    #[arg(long, value_name = "PATH")]
    vault: PathBuf,
    /// Measured starts of each agent, after one that warms the page cache.
    #[arg(long, default_value = "9")]
    rounds: std::num::NonZeroUsize,
    /// Number of templates.
    #[arg(long, default_value_t = 10)]
    templates: usize,
    /// Milliseconds between the render and the memory sample.
    #[arg(long, default_value_t = 1000)]
    settle_ms: u64,
}

/// Prints the medians and their ratios.
pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let programs = [programs::conclave()?, arguments.vault.canonicalize()?];
    let cluster = Cluster::start(Tuning::default())?;
    let config = prepare(&cluster, arguments.templates);
    let mut samples = [Vec::new(), Vec::new()];
    for _ in 0..=arguments.rounds.get() {
        for (program, samples) in programs.iter().zip(&mut samples) {
            samples.push(measure(program, &config, &arguments).await?);
        }
    }
    println!("{:28}{:>10}{:>10}{:>8}", "median", "conclave", "vault", "ratio");
    let rows = ["first render, ms", "resident memory, MiB", "anonymous memory, MiB"];
    for (index, name) in rows.into_iter().enumerate() {
        let [ours, theirs] = samples.each_ref().map(|samples| {
            let mut values: Vec<f64> = samples[1..].iter().map(|sample| sample[index]).collect();
            values.sort_by(f64::total_cmp);
            values[values.len() / 2]
        });
        println!("{name:28}{ours:>10.1}{theirs:>10.1}{:>8.2}", ours / theirs);
    }
    cluster.stop()
}

/// Creates the role and the secrets, and returns the agents' configuration.
pub(crate) fn prepare(cluster: &Cluster, count: usize) -> Value {
    let root = &cluster.leader().api;
    let policy = r#"path "secret/*" { capabilities = ["read"] }
        path "sys/events/subscribe/*" { capabilities = ["read"] }"#;
    root.post("sys/policies/acl/app", json!({"policy": policy}));
    root.post("sys/auth/approle", json!({"type": "approle"}));
    root.post("auth/approle/role/app", json!({"role_id": "role", "token_policies": "app"}));
    root.post("auth/approle/role/app/custom-secret-id", json!({"secret_id": "secret"}));
    let mut templates = Vec::new();
    for name in (0..count).map(|index| index.to_string()) {
        root.post(&format!("secret/data/{name}"), json!({"data": {"key": name}}));
        let contents = format!("{{{{ (secret `secret/data/{name}`).Data.data.key }}}}");
        templates.push(json!({"destination": name, "contents": contents}));
    }
    let files = json!({"role_id_file_path": "role", "secret_id_file_path": "secret"});
    json!({
        "vault": {"address": root.address, "ca_cert": root.ca_file()},
        "auto_auth": {"method": [{"type": "approle", "config": files}]},
        "template": templates,
    })
}

/// Returns the milliseconds until every file is correct, then resident and anonymous memory.
async fn measure(
    program: &Path,
    config: &Value,
    arguments: &Arguments,
) -> anyhow::Result<[f64; 3]> {
    let directory = tempfile::tempdir()?;
    let mut command = command(program, config, directory.path())?;
    let started = now();
    let mut agent = command.spawn()?;
    for name in (0..arguments.templates).map(|index| index.to_string()) {
        while !std::fs::read_to_string(directory.path().join(&name)).is_ok_and(|it| it == name) {
            let is_working = agent.try_wait()?.is_none() && started.elapsed().as_secs() < 30;
            ensure!(is_working, "{} did not render its templates", program.display());
            sleep(Duration::from_millis(1)).await;
        }
    }
    let elapsed = started.elapsed();
    sleep(Duration::from_millis(arguments.settle_ms)).await;
    let memory = Memory::of(agent.id().unwrap_or_default())?;
    agent.kill().await?;
    Ok([elapsed.as_secs_f64() * 1000.0, memory.resident, memory.anonymous])
}

/// Writes an agent's files to `directory`, and returns the command that starts it there.
pub(crate) fn command(
    program: &Path,
    config: &Value,
    directory: &Path,
) -> anyhow::Result<tokio::process::Command> {
    for (name, text) in
        [("role", "role"), ("secret", "secret"), ("agent.json", &config.to_string())]
    {
        std::fs::write(directory.join(name), text)?;
    }
    let mut command = tokio::process::Command::new(program);
    command.args(["agent", "-config=agent.json", "-log-level=error"]).current_dir(directory);
    command.env_clear().env("HOME", directory).stdout(Stdio::null()).kill_on_drop(true);
    Ok(command)
}
