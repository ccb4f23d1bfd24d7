//! KV reads on nodes with local reads. Every other node also has an outage allowance.

use std::cell::RefCell;
use std::collections::BTreeMap;

use anyhow::Context;
use serde_json::{Value, json};

use super::driver::Generator;
use crate::http::NodeClient;
use crate::matrix::client::{Client, Connection, configure};
use crate::response::ResponseExt;

#[derive(Default)]
pub(super) struct Staleness {
    /// The version and `X-Vault-Index` of the last acknowledged write to each key.
    written: RefCell<BTreeMap<usize, (Value, String)>>,
}

/// The configuration of the node at an index.
pub(super) fn configuration(node: usize) -> Value {
    let [bound, allowance] = [STALENESS_MS_MAX, age_ms_max(node)].map(|ms| format!("{ms}ms"));
    json!({"local_reads": {"max_staleness": bound, "outage_allowance": allowance}})
}

fn age_ms_max(node: usize) -> u64 {
    [STALENESS_MS_MAX, OUTAGE_MS_MAX][node % 2]
}

impl Generator for Staleness {
    async fn set_up(&self, root: &NodeClient) -> anyhow::Result<()> {
        configure(root, "sys/mounts/stale", json!({"type": "kv-v2"})).await
    }

    async fn write(&self, client: &mut Client<'_>) -> Option<usize> {
        let (key, data) = (client.random.below(KEYS), json!({"value": client.random.next()}));
        let write = async |http: &mut Connection| {
            let response = http.post(&path(key), &json!({"data": data})).await?;
            let version = response.field("/data/version")?;
            let index = response.header("x-vault-index").context("no X-Vault-Index")?;
            self.written.borrow_mut().insert(key, (version.clone(), index.to_owned()));
            Ok(json!({"version": version}))
        };
        client.invoke("write", Some(key), data.clone(), write).await.map(|_| key)
    }

    /// One read in four requires the latest write, as a client does that has changed nodes.
    async fn read(&self, client: &mut Client<'_>, key: usize) -> Option<()> {
        let required = self.written.borrow().get(&key).cloned();
        let (version_min, index) =
            required.filter(|_| client.random.below(4) == 0).unwrap_or_default();
        let read = async |http: &mut Connection| {
            let headers = [("X-Vault-Index", index.as_str())];
            let response = http.send("GET", &path(key), None, &headers, &Value::Null).await?;
            let age_ms = response.header("x-conclave-state-age-ms").map(str::parse::<u64>);
            let age_ms = age_ms.transpose().context("an invalid age")?;
            if response.status == 404 {
                return Ok(json!({"version": 0, "age_ms": age_ms}));
            }
            let version = response.field("/data/metadata/version")?;
            let value = response.field("/data/data/value")?;
            Ok(json!({"version": version, "value": value, "age_ms": age_ms}))
        };
        let limits = json!({"age_ms_max": age_ms_max(client.node), "version_min": version_min});
        client.invoke("read", Some(key), limits, read).await.map(drop)
    }

    fn keys(&self) -> Vec<usize> {
        (0..KEYS).collect()
    }
}

fn path(key: usize) -> String {
    format!("stale/data/k{key}")
}

/// Few keys change often, so a stale read soon differs from a current one.
const KEYS: usize = 3;
const STALENESS_MS_MAX: u64 = 500;
/// Short enough to run out during a fault.
const OUTAGE_MS_MAX: u64 = 4_000;
