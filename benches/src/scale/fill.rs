//! Creates all namespaces, and then fills one after another through the API.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use futures::future::try_join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::http::{Connection, HttpClient};
use crate::load::FILL_CLIENTS;
use crate::runtime::{now, sleep};
use crate::token;

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Size {
    pub(super) namespaces: usize,
    pub(super) secrets_each: usize,
    pub(super) leases_each: usize,
    pub(super) value_bytes: usize,
}

/// What the cluster holds. It is saved after each step, and an interrupted step is repeated.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Contents {
    pub(super) size: Size,
    /// The token of each namespace that exists.
    pub(super) tokens: Vec<String>,
    /// The number of namespaces that have their secrets and leases.
    pub(super) filled: usize,
}

impl Contents {
    pub(super) fn load(directory: &Path, size: Size) -> anyhow::Result<Self> {
        let file = directory.join(FILE);
        if !file.exists() {
            return Ok(Self { size, tokens: Vec::new(), filled: 0 });
        }
        let contents: Self = serde_json::from_slice(&fs::read(file)?)?;
        ensure!(contents.size == size, "--keep has a cluster of another size: {:?}", contents.size);
        Ok(contents)
    }

    pub(super) fn summary(&self) -> String {
        let Size { namespaces, secrets_each, leases_each, .. } = self.size;
        let (secrets, leases) = (self.filled * secrets_each, self.filled * leases_each);
        format!(
            "{secrets} secrets and {leases} leases in {} of {namespaces} namespaces",
            self.filled
        )
    }

    /// Fills the cluster, until `limit` returns a reason to stop.
    pub(super) async fn fill(
        &mut self,
        root: &HttpClient,
        directory: &Path,
        limit: impl Fn() -> anyhow::Result<Option<&'static str>>,
    ) -> anyhow::Result<()> {
        let Size { namespaces, secrets_each, leases_each, .. } = self.size;
        while self.tokens.len() < namespaces {
            let step = self.tokens.len()..namespaces.min(self.tokens.len() + STEP_NAMESPACES);
            let started = now();
            self.tokens.extend(each(root, SLOW_CLIENTS, step.clone(), create_namespace).await?);
            self.save(directory)?;
            println!("{} namespaces: {:.0}/s", step.end, rate(step.len(), started.elapsed()));
        }
        while self.filled < namespaces {
            if let Some(reason) = limit()? {
                println!("the fill stops because {reason}");
                break;
            }
            let count = STEP_OBJECTS.div_ceil(secrets_each + leases_each);
            let (step, started) = (self.filled..namespaces.min(self.filled + count), now());
            self.write_secrets(root, &step).await?;
            let (secrets, started) = (rate(step.len() * secrets_each, started.elapsed()), now());
            self.issue_leases(root, &step).await?;
            let leases = rate(step.len() * leases_each, started.elapsed());
            self.filled = step.end;
            self.save(directory)?;
            println!("{}: {secrets:.0} secrets/s, {leases:.0} leases/s", self.summary());
        }
        ensure!(self.filled > 0, "no namespace was filled");
        Ok(())
    }

    async fn write_secrets(&self, root: &HttpClient, step: &Range<usize>) -> anyhow::Result<()> {
        let Size { secrets_each, value_bytes, .. } = self.size;
        let batch = (TRANSACTION_BYTES / value_bytes.max(1)).clamp(1, TRANSACTION_SECRETS);
        let (batches, data) = (secrets_each.div_ceil(batch), self.data());
        let write = async |connection: &mut Connection, index: usize| {
            let (namespace, first) = (index / batches, index % batches * batch);
            let write =
                |secret| json!({"op": "write", "path": format!("kv/{secret}"), "data": data});
            let operations = Vec::from_iter((first..secrets_each.min(first + batch)).map(write));
            connection.set_token(&self.tokens[namespace]);
            let body = json!({"operations": operations});
            post(connection, &path(namespace, "sys/txn"), &body).await.map(drop)
        };
        each(root, SLOW_CLIENTS, step.start * batches..step.end * batches, write).await.map(drop)
    }

    async fn issue_leases(&self, root: &HttpClient, step: &Range<usize>) -> anyhow::Result<()> {
        let (count, body) = (self.size.leases_each, json!({"ip": "192.0.2.1"}));
        let issue = async |connection: &mut Connection, index: usize| {
            connection.set_token(&self.tokens[index / count]);
            post(connection, &path(index / count, "ssh/creds/otp"), &body).await.map(drop)
        };
        each(root, FILL_CLIENTS, step.start * count..step.end * count, issue).await.map(drop)
    }

    /// The data of every secret.
    pub(super) fn data(&self) -> Value {
        json!({"value": "x".repeat(self.size.value_bytes)})
    }

    fn save(&self, directory: &Path) -> anyhow::Result<()> {
        let draft = directory.join(FILE).with_extension("tmp");
        fs::write(&draft, serde_json::to_vec(self)?)?;
        Ok(fs::rename(draft, directory.join(FILE))?)
    }
}

/// The full path of `inside` in a namespace.
pub(super) fn path(namespace: usize, inside: &str) -> String {
    format!("team-{namespace}/{inside}")
}

/// Returns the namespace's token.
async fn create_namespace(connection: &mut Connection, number: usize) -> anyhow::Result<String> {
    post(connection, &format!("sys/namespaces/team-{number}"), &json!({})).await?;
    let role = json!({"key_type": "otp", "default_user": "app", "cidr_list": "192.0.2.0/24"});
    let policy = token::policy(&["kv/data/*", "ssh/creds/otp", "sys/txn"]);
    for (inside, body) in [
        ("sys/mounts/kv", json!({"type": "kv-v2"})),
        ("sys/mounts/ssh", json!({"type": "ssh"})),
        ("ssh/roles/otp", role),
        ("sys/policies/acl/bench", json!({"policy": policy})),
    ] {
        match post(connection, &path(number, inside), &body).await {
            // An interrupted run has enabled the mount.
            Err(error) if error.to_string().contains("already in use") => {}
            done => drop(done?),
        }
    }
    let body = json!({"policies": ["bench"], "no_parent": true});
    let response = post(connection, &path(number, "auth/token/create"), &body).await?;
    token::from_response(&serde_json::from_slice(&response)?)
}

/// Calls `work` for each index, on several connections, and returns the results in order.
async fn each<T>(
    root: &HttpClient,
    clients: usize,
    indexes: Range<usize>,
    work: impl AsyncFn(&mut Connection, usize) -> anyhow::Result<T>,
) -> anyhow::Result<Vec<T>> {
    let client = async |number: usize| {
        let (mut connection, mut results) = (root.connect().await?, Vec::new());
        for index in indexes.clone().skip(number).step_by(clients) {
            results.push((index, work(&mut connection, index).await?));
        }
        anyhow::Ok(results)
    };
    let results = try_join_all((0..clients).map(&client)).await?;
    let mut results = Vec::from_iter(results.into_iter().flatten());
    results.sort_by_key(|(index, _)| *index);
    Ok(results.into_iter().map(|(_, result)| result).collect())
}

/// Reports and repeats a request that an overloaded node refuses.
async fn post(connection: &mut Connection, path: &str, body: &Value) -> anyhow::Result<Bytes> {
    let (body, started) = (Bytes::from(body.to_string()), now());
    loop {
        let (status, response) = connection.send("POST", path, body.clone()).await?;
        if status < 300 {
            return Ok(response);
        }
        let failure = format!("{path}: {status} {response:?}");
        ensure!(matches!(status, 429 | 503 | 504) && started.elapsed() < RETRY_MAX, failure);
        eprintln!("retrying {failure}");
        sleep(RETRY_INTERVAL).await;
    }
}

fn rate(count: usize, time: Duration) -> f64 {
    count as f64 / time.as_secs_f64()
}

const FILE: &str = "contents.json";
const STEP_NAMESPACES: usize = 1_000;
/// The secrets and leases between two checks of the free space.
const STEP_OBJECTS: usize = 150_000;
/// The number of clients that create namespaces or send transactions.
const SLOW_CLIENTS: usize = 8;
const TRANSACTION_SECRETS: usize = 128;
const TRANSACTION_BYTES: usize = 512 << 10;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(120);
