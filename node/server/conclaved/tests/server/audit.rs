//! The audit log of a real node: its records, hash chain and rotation, and the devices that the API
//! may enable.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use conclave_sdk::{Client, Operation};
use conclave_testkit::{Signal, wait_until};
use serde_json::{Value, json};

use crate::grpc::{connect, mount_secret, new_cluster};
use crate::nodes::{CONCLAVED, prepare_tls, start_tls, stop};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_are_audited_across_rotation_and_restart() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let base = directory.path();
    let (log, moved) = (base.join("audit.log"), base.join("audit.log.1"));
    let extra = json!({"audit": {"file": {"options": {"file_path": "audit.log"}}}});
    let (node, token) = new_cluster(base, &extra).await?;
    let client = connect(&node.api, &token).await?;
    mount_secret(&client).await?;
    client.kv("secret").put("app", &json!({"password": "canary-1"}), None).await?;
    ensure!(client.kv("secret").get("nothing", None).await?.is_none());

    std::fs::rename(&log, &moved)?;
    node.signal(Signal::HUP)?;
    wait_until("the new file", || log.exists());
    client.kv("secret").get("app", None).await?.context("it was written")?;
    drop(node);
    let node = start_tls(base, &extra)?;
    let client = connect(&node.api, &token).await?;
    client.kv("secret").get("app", None).await?.context("it was written")?;
    drop(node);

    let text = [std::fs::read_to_string(&moved)?, std::fs::read_to_string(&log)?].concat();
    ensure!(!text.contains("canary-1") && !text.contains(&token), "a secret is in the log");
    let lines = text.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    let count = |kind: &str, path: &str| {
        let matches = |line: &&Value| line["type"] == kind && line["request"]["path"] == path;
        lines.iter().filter(matches).count()
    };
    for (path, times) in [("secret/data/app", 3), ("secret/data/nothing", 1)] {
        ensure!(count("request", path) == times && count("response", path) == times, "{path}");
    }
    // The log starts with the cluster's initialization.
    for kind in ["request", "response"] {
        ensure!(count(kind, "sys/init") == 1, "{kind} of sys/init");
    }
    let of_app =
        |line: &&Value| line["type"] == "response" && line["request"]["path"] == "secret/data/app";
    let response = lines.iter().find(of_app).context("a response")?;
    ensure!(response["auth"]["display_name"] == "root", "{response}");
    ensure!(response["request"]["remote_address"] == "127.0.0.1", "{response}");
    ensure!(response["request"]["remote_port"].is_u64(), "{response}");
    let (is_intact, report) = verify(&[], &[&moved, &log])?;
    ensure!(is_intact, "{report}");
    let edited = std::fs::read_to_string(&log)?.replacen("secret/data/app", "secret/data/abc", 1);
    std::fs::write(&log, edited)?;
    let (is_intact, report) = verify(&[], &[&moved, &log])?;
    ensure!(!is_intact && report.contains("edited"), "{report}");
    Ok(())
}

/// CVE-2025-6000: the API enables a device only if the node's configuration allows it, and then
/// only a file inside the configured directory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_api_enables_a_device_only_where_the_configuration_allows() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let base = directory.path();
    std::fs::create_dir(base.join("logs"))?;
    let (node, token) = new_cluster(base, &json!({})).await?;
    let client = connect(&node.api, &token).await?;
    let inside = base.join("logs/audit.log");
    ensure!(enable(&client, &inside).await.is_err(), "nothing is allowed");
    drop(node);

    let node = start_tls(base, &json!({"audit_api_directory": "logs"}))?;
    let client = connect(&node.api, &token).await?;
    for outside in [base.join("audit.log"), base.join("logs/../audit.log"), "/dev/null".into()] {
        ensure!(enable(&client, &outside).await.is_err(), "{}", outside.display());
    }
    enable(&client, &inside).await?;
    let twin = json!({"type": "file", "options": {"file_path": base.join("logs/./audit.log")}});
    let twin = call(&client, Operation::Write, "sys/audit/twin", Some(&twin)).await;
    ensure!(twin.is_err(), "two chains would share one file");
    call(&client, Operation::Read, "sys/mounts", None).await?;
    ensure!(std::fs::read_to_string(&inside)?.contains("sys/mounts"));
    call(&client, Operation::Delete, "sys/audit/api", None).await?;
    call(&client, Operation::Read, "sys/mounts", None).await?;
    let length = std::fs::metadata(&inside)?.len();
    call(&client, Operation::Read, "sys/mounts", None).await?;
    ensure!(std::fs::metadata(&inside)?.len() == length, "it was disabled");
    ensure!(verify(&[], &[&inside])?.0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_on_standard_output_is_a_valid_chain() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let base = directory.path();
    let extra = json!({"audit": {"file": {"options": {"file_path": "stdout"}}}});
    let (node, token) = new_cluster(base, &json!({})).await?;
    drop(node);
    let mut node = prepare_tls(base, &extra)?;
    let mut redirected = node.command_under(&["sh", "-c", r#"exec "$@" > output"#, "sh"]);
    node.spawn(redirected.current_dir(base))?;
    call(&connect(&node.api, &token).await?, Operation::Read, "sys/mounts", None).await?;
    drop(node);
    let output = base.join("output");
    ensure!(
        std::fs::read_to_string(&output)?.contains("sys/mounts") && !base.join("stdout").exists()
    );
    let (is_intact, report) = verify(&[], &[&output])?;
    ensure!(is_intact, "{report}");
    Ok(())
}

/// A node that stops cleanly commits an anchor for its last record, so a truncated log is detected.
/// After a restart, the chain continues from that record even in the truncated file.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clean_stop_anchors_the_last_record() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let base = directory.path();
    let log = base.join("audit.log");
    let extra = json!({"audit": {"file": {"options": {"file_path": "audit.log"}}}});
    let (node, token) = new_cluster(base, &extra).await?;
    let client = connect(&node.api, &token).await?;
    mount_secret(&client).await?;
    stop(node);
    let first = std::fs::read_to_string(&log)?;
    let lines = first.lines().count();

    let node = start_tls(base, &extra)?;
    let client = connect(&node.api, &token).await?;
    let response = client.logical().call(Operation::Read, "sys/audit-anchors", None).await?;
    let response: Value = serde_json::from_slice(&response.data)?;
    let known = &response["anchors"][0];
    ensure!(known["node"] == "node-1" && known["device"] == "file/", "{response}");
    let heads = known["anchors"].as_array().context("anchors")?;
    let newest = heads.last().and_then(Value::as_str).context("an anchor")?;
    ensure!(newest.starts_with(&format!("{lines}:")), "{newest}, not of line {lines}");
    stop(node);

    let cut = first.lines().take(lines - 1).map(|line| format!("{line}\n"));
    std::fs::write(&log, cut.collect::<String>())?;
    ensure!(verify(&[], &[&log])?.0, "truncation shows only against an anchor");
    let (is_intact, report) = verify(&["--anchor", newest], &[&log])?;
    ensure!(!is_intact && report.contains(&format!("record {lines}")), "{report}");

    let node = start_tls(base, &extra)?;
    let client = connect(&node.api, &token).await?;
    call(&client, Operation::Read, "sys/mounts", None).await?;
    stop(node);
    let (is_intact, report) = verify(&[], &[&log])?;
    ensure!(!is_intact && report.contains("missing before it"), "{report}");
    Ok(())
}

async fn enable(client: &Client, path: &Path) -> anyhow::Result<()> {
    let body = json!({"type": "file", "options": {"file_path": path}});
    call(client, Operation::Write, "sys/audit/api", Some(&body)).await
}

async fn call(
    client: &Client,
    operation: Operation,
    path: &str,
    body: Option<&Value>,
) -> anyhow::Result<()> {
    client.logical().call(operation, path, body).await?;
    Ok(())
}

/// Runs `conclaved audit verify --from-start` with `flags`. Returns whether the log is intact, and
/// the report.
fn verify(flags: &[&str], files: &[&Path]) -> anyhow::Result<(bool, String)> {
    let command = Command::new(CONCLAVED)
        .args(["audit", "verify", "--from-start"])
        .args(flags)
        .args(files)
        .output()?;
    Ok((command.status.success(), String::from_utf8(command.stdout)?))
}
