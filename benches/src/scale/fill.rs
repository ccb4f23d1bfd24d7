//! Creates all namespaces, then all secrets and then all leases, through the API.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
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
    /// The number of namespaces that have their secrets.
    pub(super) with_secrets: usize,
    /// The number of namespaces that have their leases.
    with_leases: usize,
}

impl Contents {
    pub(super) fn load(directory: &Path, size: Size) -> anyhow::Result<Self> {
        let file = directory.join(FILE);
        if !file.exists() {
            return Ok(Self { size, tokens: Vec::new(), with_secrets: 0, with_leases: 0 });
        }
        let contents: Self = serde_json::from_slice(&fs::read(file)?)?;
        ensure!(contents.size == size, "--keep has a cluster of another size: {:?}", contents.size);
        Ok(contents)
    }

    pub(super) fn summary(&self) -> String {
        let secrets = self.with_secrets * self.size.secrets_each;
        let leases = self.with_leases * self.size.leases_each;
        format!("{} namespaces, {secrets} secrets, {leases} leases", self.tokens.len())
    }

    pub(super) fn is_complete(&self) -> bool {
        self.with_leases == self.size.namespaces
    }

    /// Creates the next few namespaces, secrets or leases, and returns their number.
    pub(super) async fn fill_step(&mut self, root: &HttpClient) -> anyhow::Result<usize> {
        let Size { namespaces, secrets_each, leases_each, value_bytes } = self.size;
        let next = |done: usize, count: usize| done..namespaces.min(done + count.max(1));
        if self.tokens.len() < namespaces {
            let step = next(self.tokens.len(), STEP_NAMESPACES);
            self.tokens.extend(each(root, SLOW_CLIENTS, step.clone(), create_namespace).await?);
            Ok(step.len())
        } else if self.with_secrets < namespaces {
            let secrets = STEP_SECRETS.min(STEP_BYTES / value_bytes.max(1));
            let step = next(self.with_secrets, secrets / secrets_each);
            self.write_secrets(root, &step).await?;
            self.with_secrets = step.end;
            Ok(step.len() * secrets_each)
        } else {
            let step = next(self.with_leases, STEP_LEASES / leases_each.max(1));
            self.issue_leases(root, &step).await?;
            self.with_leases = step.end;
            Ok(step.len() * leases_each)
        }
    }

    async fn write_secrets(&self, root: &HttpClient, step: &Range<usize>) -> anyhow::Result<()> {
        let Size { secrets_each, value_bytes, .. } = self.size;
        let batch = (TRANSACTION_BYTES / value_bytes.max(1)).clamp(1, TRANSACTION_SECRETS);
        let (batches, data) = (secrets_each.div_ceil(batch), self.data().to_string());
        let write = async |connection: &mut Connection, index: usize| {
            let (namespace, first) = (index / batches, index % batches * batch);
            let write = |secret| format!(r#"{{"op":"write","path":"kv/{secret}","data":{data}}}"#);
            let operations = Vec::from_iter((first..secrets_each.min(first + batch)).map(write));
            connection.set_token(&self.tokens[namespace]);
            let body = format!(r#"{{"operations":[{}]}}"#, operations.join(","));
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

    pub(super) fn save(&self, directory: &Path) -> anyhow::Result<()> {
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
    // A shared counter keeps the clients in the same namespace, whose rows share pages.
    let next = AtomicUsize::new(indexes.start);
    let take = || Some(next.fetch_add(1, Ordering::Relaxed)).filter(|index| *index < indexes.end);
    let client = async |_: usize| {
        let (mut connection, mut results) = (root.connect().await?, Vec::new());
        while let Some(index) = take() {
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
async fn post(
    connection: &mut Connection,
    path: &str,
    body: &impl ToString,
) -> anyhow::Result<Bytes> {
    let (body, started) = (Bytes::from(body.to_string()), now());
    loop {
        let (status, response) = connection.send("POST", path, body.clone()).await?;
        if status < 300 {
            return Ok(response);
        }
        let failure = format!("{path}: {status} {response:?}");
        ensure!(matches!(status, 409 | 429 | 503 | 504) && started.elapsed() < RETRY_MAX, failure);
        eprintln!("retrying {failure}");
        sleep(RETRY_INTERVAL).await;
    }
}

const FILE: &str = "contents.json";
/// The work between two checks of the time and the free space.
const STEP_NAMESPACES: usize = 1_000;
const STEP_SECRETS: usize = 250_000;
const STEP_BYTES: usize = 256 << 20;
const STEP_LEASES: usize = 50_000;
/// The number of clients that create namespaces or send transactions.
const SLOW_CLIENTS: usize = 8;
const TRANSACTION_SECRETS: usize = 128;
const TRANSACTION_BYTES: usize = 512 << 10;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(120);
