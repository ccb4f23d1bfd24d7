//! `sys/version-history`: the versions that have initialized or led this cluster.

use std::collections::BTreeMap;

use conclave_barrier::Transaction;
use conclave_kernel::endpoint::Context;
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, Kernel, Response, rows};
use conclave_mount::format_time;
use prost::Message;
use serde::Serialize;
use serde_json::json;

/// The API version and our own, so that each release has an entry.
pub const VERSION: &str = concat!("1.21.0+conclave.", env!("CARGO_PKG_VERSION"));

/// Beyond this limit, the oldest is dropped.
const VERSIONS_MAX: usize = 256;

/// Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
struct VersionTable {
    /// In the order in which they first led.
    #[prost(message, repeated, tag = "1")]
    versions: Vec<VersionRecord>,
}

/// Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
struct VersionRecord {
    #[prost(string, tag = "1")]
    version: String,
    /// When it first led.
    #[prost(uint64, tag = "2")]
    since_ms: u64,
}

#[derive(Serialize)]
struct View {
    build_date: &'static str,
    previous_version: Option<String>,
    timestamp_installed: String,
}

pub(crate) fn list(cx: &mut Context<'_>) -> Result<Response, Error> {
    let VersionTable { versions } = load(cx.tx)?;
    let mut before = None;
    let mut infos = BTreeMap::new();
    for record in &versions {
        let view = View {
            build_date: "",
            previous_version: before.replace(record.version.clone()),
            timestamp_installed: format_time(record.since_ms),
        };
        infos.insert(record.version.as_str(), view);
    }
    let keys: Vec<_> = versions.iter().map(|record| &record.version).collect();
    if keys.is_empty() {
        return Err(Error::not_found());
    }
    Response::json(&json!({"keys": keys, "key_info": infos}))
}

/// Records the version that initializes a cluster.
pub fn record_first_version(tx: &mut Transaction, now_ms: u64) -> Result<(), Error> {
    let mut table = VersionTable::default();
    table.add(VERSION, now_ms);
    store(tx, &table)
}

/// The oldest recorded version. `tx` must be in the root namespace.
pub fn first_version(tx: &mut Transaction) -> Result<String, Error> {
    Ok(load(tx)?.versions.into_iter().next().unwrap_or_default().version)
}

/// Records this version if it is new. Runs on the leader.
pub async fn record_version(kernel: &Kernel) -> Result<(), Error> {
    let mut tx = kernel.transaction();
    if load(&mut tx)?.has(VERSION) {
        return Ok(());
    }
    drop(tx);
    update(&kernel.barrier, |tx, now_ms| {
        let mut table = load(tx)?;
        if table.has(VERSION) {
            return Ok(());
        }
        table.add(VERSION, now_ms);
        store(tx, &table)
    })
    .await
}

impl VersionTable {
    fn has(&self, version: &str) -> bool {
        self.versions.iter().any(|record| record.version == version)
    }

    fn add(&mut self, version: &str, since_ms: u64) {
        if self.versions.len() >= VERSIONS_MAX {
            self.versions.remove(0);
        }
        self.versions.push(VersionRecord { version: version.into(), since_ms });
    }
}

fn store(tx: &mut Transaction, table: &VersionTable) -> Result<(), Error> {
    rows::write(tx, &rows::versions(), table)
}

fn load(tx: &mut Transaction) -> Result<VersionTable, Error> {
    Ok(rows::read(tx, &rows::versions())?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let mut table = VersionTable::default();
        table.add("v", 1);
        assert_eq!(hex::encode(table.encode_to_vec()), "0a050a01761001");
    }

    #[test]
    fn the_oldest_version_is_dropped_at_the_limit() {
        let mut table = VersionTable::default();
        (0..=VERSIONS_MAX).for_each(|number| table.add(&number.to_string(), 1));
        assert!(table.versions.len() == VERSIONS_MAX && !table.has("0") && table.has("256"));
    }
}
