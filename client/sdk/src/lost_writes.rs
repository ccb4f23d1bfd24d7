//! The report and the values of the writes that a forced promotion lost.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::Error;
use crate::kv::parse;
use crate::logical::{LogicalResponse, Operation};
use crate::operator::Operator;

/// Names a value that a forced promotion lost.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct LostValue {
    /// Distinguishes the values of one path, and sorts from oldest to newest.
    pub id: String,
    /// Its path in the namespace. That of a KV secret has no `data/`.
    pub path: String,
    /// Its kind, such as `policy`.
    pub kind: String,
    /// The version that a secret had in the old cluster.
    pub version: Option<u64>,
}

impl Operator {
    /// Returns the response of `sys/storage/raft/region/lost-writes`, with the findings of all pages.
    pub async fn lost_writes(&self) -> Result<Value, Error> {
        self.read_pages(REPORT, "findings").await
    }

    /// Ends the report's alert. An incomplete report needs `force`.
    pub async fn acknowledge_lost_writes(&self, force: bool) -> Result<(), Error> {
        let (path, body) = (format!("{REPORT}/acknowledge"), json!({"force": force}));
        self.client.logical().call(Operation::Write, &path, Some(&body)).await.map(drop)
    }

    /// Lists the lost values of the client's namespace.
    pub async fn lost_values(&self) -> Result<Vec<LostValue>, Error> {
        let all = self.read_pages("sys/lost-writes/values", "values").await?;
        crate::value::deserialize(all["values"].to_string().as_bytes())
    }

    /// Reads a lost value. This also needs the permission for the ordinary read.
    pub async fn show_lost_value(&self, value: &LostValue) -> Result<LogicalResponse, Error> {
        let (path, query) = (value.route("show"), [("id".into(), value.id.clone())].into());
        self.client.logical().call_with_query(Operation::Read, &path, &query, None).await
    }

    /// Restores a lost value, at the path `to` if that is set. A KV version 2 secret gets a new
    /// version; any other object that exists needs `overwrite`. If restrictions are missing, it
    /// needs `allow_wider_access`.
    pub async fn restore_lost_value(
        &self,
        value: &LostValue,
        to: Option<&str>,
        overwrite: bool,
        allow_wider_access: bool,
    ) -> Result<LogicalResponse, Error> {
        let body = json!({
            "id": value.id, "to": to, "overwrite": overwrite, "allow_wider_access": allow_wider_access,
        });
        self.client.logical().call(Operation::Write, &value.route("restore"), Some(&body)).await
    }

    /// Permanently erases a lost value.
    pub async fn purge_lost_value(&self, value: &LostValue) -> Result<(), Error> {
        let (path, body) = (value.route("purge"), json!({"id": value.id}));
        self.client.logical().call(Operation::Write, &path, Some(&body)).await.map(drop)
    }

    /// The first page, with the items of `list` from all pages.
    async fn read_pages(&self, path: &str, list: &str) -> Result<Value, Error> {
        let logical = self.client.logical();
        let mut all: Value = parse(&logical.call(Operation::Read, path, None).await?.data)?;
        while let Some(next) = all["next"].as_str().filter(|next| !next.is_empty()) {
            let query = BTreeMap::from([("after".into(), next.into())]);
            let page: Value =
                parse(&logical.call_with_query(Operation::Read, path, &query, None).await?.data)?;
            all["next"] = page["next"].clone();
            if let (Some(items), Some(more)) = (all[list].as_array_mut(), page[list].as_array()) {
                items.extend_from_slice(more);
            }
        }
        Ok(all)
    }
}

impl LostValue {
    fn route(&self, verb: &str) -> String {
        format!("sys/lost-writes/{verb}/{}", self.path)
    }
}

const REPORT: &str = "sys/storage/raft/region/lost-writes";
