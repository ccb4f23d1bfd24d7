//! Versioned secrets (KV version 2).

use std::fmt;

use bytes::Bytes;
use conclave_proto::v1::kv_client::KvClient;
use conclave_proto::v1::{
    KvDeleteRequest, KvDeleteResponse, KvGetRequest, KvListRequest, KvPutRequest, KvPutResponse,
};
use conclave_proto::{ErrorCode, Reason};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::client::{Client, RESPONSE_BYTES_MAX};
use crate::config::ReadLevel;
use crate::error::Error;
use crate::value::{deserialize, zeroize_on_drop};

/// A KV version 2 engine, returned by [`Client::kv`].
#[derive(Debug, Clone)]
pub struct Kv {
    client: Client,
    mount: String,
    read_level: ReadLevel,
}

/// A secret's data as a serialized JSON object. Converts from a [`Value`] or from bytes.
#[derive(Clone)]
pub struct SecretData(Bytes);

/// The result of writing a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutResult {
    /// The version written.
    pub version: u64,
    /// The creation time in RFC 3339 format.
    pub created_time: String,
    /// The cluster's revision after it.
    pub revision: u64,
}

/// One version of a secret. Its `Debug` does not show the data.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret {
    /// A JSON object; empty if the version was deleted or destroyed.
    pub data: Bytes,
    /// The version number, starting at 1.
    pub version: u64,
    /// The creation time in RFC 3339 format.
    pub created_time: String,
    /// The deletion time in RFC 3339 format, or empty. With `delete_version_after` it can be in the
    /// future.
    pub deletion_time: String,
    /// Whether the version was permanently destroyed.
    pub destroyed: bool,
    /// The cluster revision at which it was read.
    pub revision: u64,
}

impl Secret {
    /// Parses the data; `null` if the version was deleted or destroyed.
    pub fn value(&self) -> Result<Value, Error> {
        if self.data.is_empty() {
            return Ok(Value::Null);
        }
        parse(&self.data)
    }

    /// Deserializes the data.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, Error> {
        deserialize(&self.data)
    }

    /// Whether the version is neither deleted nor destroyed, according to the node's clock.
    pub fn is_live(&self) -> bool {
        !self.data.is_empty()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret")
            .field("version", &self.version)
            .field("created_time", &self.created_time)
            .field("deletion_time", &self.deletion_time)
            .field("destroyed", &self.destroyed)
            .field("revision", &self.revision)
            .finish_non_exhaustive()
    }
}

impl Kv {
    pub(crate) fn new(client: Client, mount: String) -> Self {
        Self { read_level: client.read_level(), client, mount }
    }

    /// Sets the consistency level of reads.
    pub fn with_read_level(mut self, level: ReadLevel) -> Self {
        self.read_level = level;
        self
    }

    /// Writes a new version. With `cas`, the write succeeds only if that is the current version (0
    /// for a new secret); otherwise the error code is `CasMismatch`.
    pub async fn put(
        &self,
        path: &str,
        data: impl Into<SecretData>,
        cas: Option<u64>,
    ) -> Result<PutResult, Error> {
        let SecretData(data) = data.into();
        let (mount, path) = (self.mount.clone(), path.to_owned());
        let message = KvPutRequest { mount, path, data, cas, request_id: None };
        let written = self
            .client
            .send_write(
                |put: &KvPutResponse| put.revision,
                |channel, request_id| {
                    let message = KvPutRequest { request_id, ..message.clone() };
                    let request = self.client.request(message);
                    async move { KvClient::new(channel).put(request).await }
                },
            )
            .await?;
        Ok(PutResult {
            version: written.version,
            created_time: written.created_time,
            revision: written.revision,
        })
    }

    /// Reads a version, by default the latest. Returns `None` if the secret or version does not
    /// exist. A deleted version is returned without data. A missing mount is an error.
    pub async fn get(&self, path: &str, version: Option<u64>) -> Result<Option<Secret>, Error> {
        let message = KvGetRequest {
            mount: self.mount.clone(),
            path: path.to_owned(),
            version: version.unwrap_or(0),
            read_level: self.read_level.into_wire(),
        };
        let read = self
            .client
            .send_read(|channel| {
                let request = self.client.request_at(self.read_level, message.clone());
                async move { KvClient::new(channel).get(request).await }
            })
            .await;
        let Some(found) = or_absent(read)? else { return Ok(None) };
        Ok(Some(Secret {
            data: zeroize_on_drop(found.data),
            version: found.version,
            created_time: found.created_time,
            deletion_time: found.deletion_time,
            destroyed: found.destroyed,
            revision: found.revision,
        }))
    }

    /// Lists the keys directly under `path` in sorted order, fetching all pages. Keys that end in
    /// `/` are folders.
    pub async fn list(&self, path: &str) -> Result<Vec<String>, Error> {
        let mut keys: Vec<String> = Vec::new();
        let mut limit = LIST_PAGE;
        loop {
            let after = keys.last().cloned().unwrap_or_default();
            let page = match self.page(path, &after, limit).await {
                // A policy's `pagination_limit` may be lower, and the error need not say so.
                Err(error)
                    if limit == LIST_PAGE && error.code() == Some(ErrorCode::PermissionDenied) =>
                {
                    limit = LIST_PAGE_OF_POLICY;
                    continue;
                }
                page => page?,
            };
            // Under a policy's limit the page size is unknown, so only an empty page ends the list.
            let is_short = limit == LIST_PAGE && (page.len() as u64) < limit;
            let last = is_short || page.last() <= keys.last();
            keys.extend(page);
            if last {
                return Ok(keys);
            }
        }
    }

    /// Lists at most `limit` keys that sort after `after`.
    pub async fn list_page(
        &self,
        path: &str,
        after: &str,
        limit: usize,
    ) -> Result<Vec<String>, Error> {
        self.page(path, after, limit as u64).await
    }

    async fn page(&self, path: &str, after: &str, limit: u64) -> Result<Vec<String>, Error> {
        let message = KvListRequest {
            mount: self.mount.clone(),
            path: path.to_owned(),
            after: after.to_owned(),
            limit,
        };
        let read = self
            .client
            .send_read(|channel| {
                let request = self.client.request_at(self.read_level, message.clone());
                let mut kv = KvClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
                async move { kv.list(request).await }
            })
            .await;
        Ok(or_absent(read)?.map(|found| found.keys).unwrap_or_default())
    }

    /// Soft-deletes versions, or the latest if `versions` is empty. Returns the resulting cluster
    /// revision.
    pub async fn delete(&self, path: &str, versions: &[u64]) -> Result<u64, Error> {
        let message = KvDeleteRequest {
            mount: self.mount.clone(),
            path: path.to_owned(),
            versions: versions.to_vec(),
            request_id: None,
        };
        let deleted = self
            .client
            .send_write(
                |deleted: &KvDeleteResponse| deleted.revision,
                |channel, request_id| {
                    let message = KvDeleteRequest { request_id, ..message.clone() };
                    let request = self.client.request(message);
                    async move { KvClient::new(channel).delete(request).await }
                },
            )
            .await?;
        Ok(deleted.revision)
    }

    /// Updates a secret with check-and-set: reads it, applies `change`, and starts over if another
    /// write came first. `change` may run several times. With request IDs, the write is applied
    /// exactly once even if a response is lost.
    ///
    /// ```no_run
    /// # async fn example(kv: conclave_sdk::Kv) -> Result<(), conclave_sdk::Error> {
    /// kv.update("counter", |old| {
    ///     let n = old.and_then(|old| old["n"].as_u64()).unwrap_or(0);
    ///     serde_json::json!({"n": n + 1})
    /// })
    /// .await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn update<F>(&self, path: &str, mut change: F) -> Result<PutResult, Error>
    where
        F: FnMut(Option<Value>) -> Value,
    {
        let mut lost = None;
        // A stale version would only fail the check-and-set.
        let current = self.clone().with_read_level(ReadLevel::Linearizable);
        for _ in 0..UPDATE_ATTEMPTS_MAX {
            let old = current.get(path, None).await?;
            let version = old.as_ref().map_or(0, |old| old.version);
            let old = old.filter(Secret::is_live).map(|old| old.value()).transpose()?;
            match self.put(path, change(old), Some(version)).await {
                Err(error) if error.code() == Some(ErrorCode::CasMismatch) => lost = Some(error),
                result => return result,
            }
        }
        Err(lost.expect("the loop runs at least once"))
    }
}

pub(crate) fn or_absent<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.reason() == Some(Reason::MissingObject) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Parses JSON. An error has only the position, because the text is secret.
pub(crate) fn parse(data: &[u8]) -> Result<Value, Error> {
    serde_json::from_slice(data).map_err(|error| Error::Answer {
        message: format!("invalid JSON at column {}", error.column()),
    })
}

impl From<&Value> for SecretData {
    fn from(value: &Value) -> Self {
        Self(Bytes::from(value.to_string()))
    }
}

impl From<Value> for SecretData {
    fn from(value: Value) -> Self {
        Self::from(&value)
    }
}

impl From<Bytes> for SecretData {
    fn from(json: Bytes) -> Self {
        Self(json)
    }
}

impl From<Vec<u8>> for SecretData {
    fn from(json: Vec<u8>) -> Self {
        Self(json.into())
    }
}

impl From<&[u8]> for SecretData {
    fn from(json: &[u8]) -> Self {
        Self(Bytes::copy_from_slice(json))
    }
}

/// Keys per page; far below gRPC's limit on the size of a message.
const LIST_PAGE: u64 = 1000;
/// Requests as many keys as the caller's policy allows in one page.
const LIST_PAGE_OF_POLICY: u64 = u64::MAX;
/// Check-and-set conflicts before `update` gives up. Each means that another writer succeeded.
const UPDATE_ATTEMPTS_MAX: usize = 1000;
