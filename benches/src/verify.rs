//! The time and peak memory of `conclave migrate verify`, for a long audit log of a real Vault.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_testkit::{Api, Cluster, start_vault};
use serde_json::{Value, json};

use crate::procfs::{cpu_seconds, field_kib};
use crate::programs::{conclave, conclaved};
use crate::runtime::now;

/// `conclave-benches verify`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Number of audit records. Each request has two.
    #[arg(long, default_value = "1000000")]
    records: usize,
    /// Number of distinct paths. Equal requests are judged only once.
    #[arg(long, default_value = "100000")]
    paths: NonZeroUsize,
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let [sample, log, output] = ["sample", "log", "output"].map(|name| directory.path().join(name));
    let (_vault, vault) = start_vault(directory.path(), "root");
    let cluster = Cluster::start_program(&conclaved()?, 1);
    for (api, capabilities) in [(&vault, r#""read", "create""#), (&cluster.api(), r#""read""#)] {
        let policy = format!(r#"path "apps/*" {{ capabilities = [{capabilities}] }}"#);
        api.post("sys/policies/acl/app", json!({"policy": policy}));
        api.post("sys/mounts/apps", json!({"type": "kv"}));
    }
    let writes = write_log(&log, &record(&vault, &sample)?, arguments)?;

    let mut command = cluster.command(conclave()?);
    command.args(["migrate", "verify", "-format=json", "-source", &vault.address]).arg(&log);
    command.env("CONCLAVE_SOURCE_TOKEN", vault.token()).stdout(File::create(&output)?);
    let (started, mut child, mut peak_kib, mut cpu) = (now(), command.spawn()?, 0, 0.0);
    while child.try_wait()?.is_none() {
        let status = fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap_or_default();
        peak_kib = field_kib(&status, "VmHWM:").unwrap_or(peak_kib);
        cpu = cpu_seconds(&[child.id()])?;
        std::thread::sleep(Duration::from_millis(20));
    }
    let seconds = started.elapsed().as_secs_f64();
    let report: Value = serde_json::from_slice(&fs::read(output)?).context("no report")?;
    let (found, reads) = (&report["requests"], arguments.records / 2 - writes);
    ensure!(
        found["accepted"] == reads && found["refused"][0]["count"] == writes,
        "wrong verdicts: {found}"
    );
    println!(
        "{} records in {} MiB: {seconds:.1} s, {cpu:.1} s of the client's CPU, peak memory {} MiB",
        found["records"],
        fs::metadata(&log)?.len() >> 20,
        peak_kib >> 10
    );
    Ok(())
}

/// Vault's records of a write, and those of a read.
fn record(vault: &Api, log: &Path) -> anyhow::Result<[String; 2]> {
    let token = vault.post("auth/token/create", json!({"policies": ["app"]}));
    let application = vault.with_token(token["auth"]["client_token"].as_str().context("no token")?);
    vault.post("sys/audit/file", json!({"type": "file", "options": {"file_path": log}}));
    application.post("apps/NAME", json!({"username": "a", "password": "b"}));
    application.get("apps/NAME");
    let text = fs::read_to_string(log)?;
    let mut lines = text.split_inclusive('\n').filter(|line| line.contains("apps/NAME"));
    Ok([(); 2].map(|()| lines.by_ref().take(2).collect()))
}

/// Every tenth request is a write, which Conclave's policy denies. Returns their number.
fn write_log(log: &Path, samples: &[String; 2], arguments: &Arguments) -> anyhow::Result<usize> {
    let (mut file, requests) = (BufWriter::new(File::create(log)?), arguments.records / 2);
    for index in 0..requests {
        let sample = &samples[usize::from(!index.is_multiple_of(10))];
        let path = format!("apps/service-{}", index % arguments.paths);
        file.write_all(sample.replace("apps/NAME", &path).as_bytes())?;
    }
    file.flush()?;
    Ok(requests.div_ceil(10))
}
