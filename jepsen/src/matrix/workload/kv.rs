//! KV secrets as versioned registers. A key of the history is one register, or a group of three
//! for transactions. Every written value is unique.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use anyhow::Context;
use conclave_testkit::Response;
use serde::Serialize;
use serde_json::{Value, json};

use super::driver::Generator;
use crate::http::NodeClient;
use crate::matrix::client::{Client, Connection, Failure, configure};
use crate::response::ResponseExt;

#[derive(Default)]
pub(super) struct Kv {
    group_size: usize,
    writes: Cell<usize>,
    /// The last version that any client saw, by key and register.
    versions: RefCell<BTreeMap<(usize, usize), u64>>,
}

/// Reads a register, or writes it.
#[derive(Serialize)]
struct Access {
    register: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    write: Option<usize>,
    /// The version that the register must have.
    #[serde(skip_serializing_if = "Option::is_none")]
    cas: Option<u64>,
}

impl Kv {
    pub(super) fn registers() -> Self {
        Self { group_size: 1, ..Self::default() }
    }

    pub(super) fn transactions() -> Self {
        Self { group_size: MOUNTS.len(), ..Self::default() }
    }

    /// The whole group in a random rotation, or one time in four a single register.
    fn choose_registers(&self, client: &mut Client<'_>) -> Vec<usize> {
        let first = client.random.below(self.group_size);
        let count = if client.random.below(4) == 0 { 1 } else { self.group_size };
        (first..first + count).map(|register| register % self.group_size).collect()
    }

    async fn perform(
        &self,
        client: &mut Client<'_>,
        f: &str,
        key: usize,
        accesses: &[Access],
    ) -> Option<()> {
        let request = async |http: &mut Connection| match accesses {
            [access] => single(http, key, access).await,
            _ => transaction(http, key, accesses).await,
        };
        let output = client.invoke(f, Some(key), json!({"accesses": accesses}), request).await?;
        for (index, access) in accesses.iter().enumerate() {
            if let Some(version) = output["results"][index]["version"].as_u64() {
                self.versions.borrow_mut().insert((key, access.register), version);
            }
        }
        Some(())
    }
}

impl Generator for Kv {
    async fn set_up(&self, root: &NodeClient) -> anyhow::Result<()> {
        if self.group_size == 1 {
            return Ok(());
        }
        configure(root, "sys/mounts/other", json!({"type": "kv-v2"})).await?;
        // Waits for the feature level after an upgrade.
        let probe = json!({"op": "write", "path": "other/probe", "data": {"n": 0}});
        configure(root, "sys/txn", json!({"operations": [probe]})).await
    }

    async fn write(&self, client: &mut Client<'_>) -> Option<usize> {
        let value = self.writes.get() + 1;
        self.writes.set(value);
        let key = value / WRITES_PER_KEY + client.random.below(ACTIVE_KEYS);
        let conditional = client.random.below(2) == 0 || client.uncertain_keys.contains(&key);
        let version = |register| self.versions.borrow().get(&(key, register)).copied().unwrap_or(0);
        // A transaction writes one or two registers and reads the rest, which exposes write skew.
        let written = 1 + client.random.below(2);
        let access = |(index, register)| Access {
            register,
            write: (index < written).then_some(value),
            cas: (index < written && conditional).then(|| version(register)),
        };
        let accesses: Vec<_> =
            self.choose_registers(client).into_iter().enumerate().map(access).collect();
        self.perform(client, if conditional { "cas" } else { "write" }, key, &accesses).await?;
        Some(key)
    }

    async fn read(&self, client: &mut Client<'_>, key: usize) -> Option<()> {
        let read = |register| Access { register, write: None, cas: None };
        let accesses: Vec<_> = self.choose_registers(client).into_iter().map(read).collect();
        self.perform(client, "read", key, &accesses).await
    }

    fn keys(&self) -> Vec<usize> {
        (0..self.writes.get() / WRITES_PER_KEY + ACTIVE_KEYS).collect()
    }
}

impl Access {
    fn result(&self, version: &Value, data: &Value) -> Value {
        let value = self.write.map_or_else(|| data["n"].clone(), Value::from);
        json!({"version": version, "value": value})
    }
}

async fn single(http: &mut Connection, key: usize, access: &Access) -> Result<Value, Failure> {
    let path = format!("{}/data/{}/{key}", MOUNTS[access.register], access.register);
    let (version, data) = if let Some(value) = access.write {
        let options = access.cas.map_or(json!({}), |cas| json!({"cas": cas}));
        let response = http.post(&path, &json!({"data": {"n": value}, "options": options})).await?;
        if is_conflict(&response) {
            return Ok(json!({"conflict": true}));
        }
        (response.field("/data/version")?, Value::Null)
    } else {
        match http.get(&path).await? {
            Response { status: 404, .. } => (json!(0), Value::Null),
            response => (response.field("/data/metadata/version")?, response.field("/data/data")?),
        }
    };
    Ok(json!({"results": [access.result(&version, &data)]}))
}

async fn transaction(
    http: &mut Connection,
    key: usize,
    accesses: &[Access],
) -> Result<Value, Failure> {
    let operations = accesses.iter().map(|Access { register, write, cas }| {
        let path = format!("{}/{register}/{key}", MOUNTS[*register]);
        match (write, cas) {
            (Some(n), Some(cas)) => {
                json!({"op": "write", "path": path, "data": {"n": n}, "cas": cas})
            }
            (Some(n), None) => json!({"op": "write", "path": path, "data": {"n": n}}),
            (None, _) => json!({"op": "read", "path": path}),
        }
    });
    let response =
        http.post("sys/txn", &json!({"operations": Value::from_iter(operations)})).await?;
    if is_conflict(&response) {
        return Ok(json!({"conflict": true}));
    }
    let results = response.field("/data/results")?;
    let results = accesses.iter().zip(results.as_array().context("the results are not a list")?);
    let results =
        results.map(|(access, result)| access.result(&result["version"], &result["data"]));
    Ok(json!({"results": Value::from_iter(results)}))
}

fn is_conflict(response: &Response) -> bool {
    response.status == 400 && response.text().contains("check-and-set parameter did not match")
}

/// The mount of each register of a group. A secret's path is `MOUNT/REGISTER/KEY`.
const MOUNTS: [&str; 3] = ["secret", "secret", "other"];
/// Writers move on to new keys, which keeps each of Porcupine's searches small.
const WRITES_PER_KEY: usize = 100;
const ACTIVE_KEYS: usize = 2;
