//! The data directories, backups and audit logs of storage formats 2 and later still open whole.
//! `formats/README.md` describes the fixtures.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use conclave_core::FEATURE_LEVEL;
use serde::Deserialize;
use serde_json::Value;

use crate::operator::{Operator, config};
use crate::plain::Process;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn format_2_opens_whole() -> anyhow::Result<()> {
    opens_whole("2").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn format_3_opens_whole() -> anyhow::Result<()> {
    opens_whole("3").await
}

async fn opens_whole(format: &str) -> anyhow::Result<()> {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/server/formats").join(format);
    let expected: Expected =
        serde_json::from_slice(&std::fs::read(fixture.join("expected.json"))?)?;
    let base = tempfile::tempdir()?;
    let files = unpack(&fixture, base.path())?;
    let mut verify = Command::new(env!("CARGO_BIN_EXE_conclaved"));
    let verified = verify.args(["audit", "verify"]).arg(files.join("audit.log")).output()?;
    ensure!(verified.status.success(), "the audit log: {verified:?}");

    // The second start reads what the first one migrated.
    for start in ["first start", "second start"] {
        let node = Process::start(base.path(), NODE, &config(NODE, SEAL_KEY, &[]), &[])?;
        expected.check(&node).await.context(start)?;
    }

    let copy = Process::start(base.path(), "copy", &config("copy", SEAL_KEY, &[]), &[])?;
    let operator = Operator::init(&copy).await?;
    operator.until_voters(&[&copy]).await?;
    let mut restore = Command::new(conclave_testkit::program("curl"));
    restore.args(["--silent", "--fail-with-body", "--noproxy", "*", "--upload-file"]);
    restore.arg(files.join("backup.snap"));
    restore.args(["--header", &format!("x-vault-token: {}", operator.token)]);
    let restored = restore.arg(format!("http://{}/v1/sys/storage/raft/snapshot-force", copy.api));
    let restored = restored.output()?;
    ensure!(restored.status.success(), "the backup: {restored:?}");
    expected.check(&copy).await.context("restored backup")
}

fn unpack(fixture: &Path, base: &Path) -> anyhow::Result<PathBuf> {
    let (archive, into) = (fixture.join("directory.tar.gz"), base.join(NODE));
    std::fs::create_dir(&into)?;
    let status = Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(&into).status()?;
    ensure!(status.success(), "tar ended with {status}");
    Ok(into)
}

#[derive(Deserialize)]
struct Expected {
    root_token: String,
    requests: Vec<Recorded>,
}

/// A request, and parts of the response from the version that wrote the fixture.
#[derive(Deserialize)]
struct Recorded {
    method: String,
    path: String,
    /// The default is the root token.
    token: Option<String>,
    body: Option<Value>,
    /// By JSON pointer.
    expect: BTreeMap<String, Value>,
}

impl Expected {
    async fn check(&self, node: &Process) -> anyhow::Result<()> {
        ensure!(!self.requests.is_empty(), "the fixture expects nothing");
        // Some migrations wait for the feature level.
        let root = Operator { token: self.root_token.clone(), share: String::new() };
        let state = ("GET", "sys/storage/raft/autopilot/state", "");
        root.until(node, state, |state| state["data"]["feature_level"] == FEATURE_LEVEL).await?;
        for Recorded { method, path, token, body, expect } in &self.requests {
            let headers = format!("x-vault-token: {}\r\n", token.as_ref().unwrap_or(&root.token));
            let body = body.as_ref().map(Value::to_string).unwrap_or_default();
            let (status, text) = node.ask(method, path, &headers, &body).await?;
            ensure!(status == 200, "{method} {path}: {status} {text}");
            let response: Value = serde_json::from_str(&text)?;
            for (pointer, value) in expect {
                ensure!(response.pointer(pointer) == Some(value), "{path} {pointer}: {text}");
            }
        }
        Ok(())
    }
}

const NODE: &str = "node-1";

/// The byte that the fixtures' static seal key repeats.
const SEAL_KEY: &str = "07";
