//! Read-only access to a server.

use std::collections::BTreeMap;

use conclave_sdk::{Client, ErrorCode, Operation};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::Error;

/// A client that cannot write. A route that the server lacks reads as absent, because products and
/// versions differ in their routes, and a dry run reads from mounts that do not exist yet.
pub(crate) struct Reader {
    client: Client,
    side: fn(conclave_sdk::Error) -> Error,
}

/// The routes that take a write and change nothing. Those of transit name a key.
#[derive(Clone, Copy)]
pub(crate) enum Query<'a> {
    Token,
    Lease,
    Preflight,
    DataKey(&'a str),
    Decrypt(&'a str),
    Hmac(&'a str),
}

impl Reader {
    pub(crate) fn new(client: Client, side: fn(conclave_sdk::Error) -> Error) -> Self {
        Self { client, side }
    }

    pub(crate) async fn object(&self, path: &str) -> Result<Option<Value>, Error> {
        self.read(path).await
    }

    pub(crate) async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Error> {
        self.call(Operation::Read, path, BTreeMap::new()).await
    }

    /// The exact JSON text of a KV version, unless it is deleted.
    pub(crate) async fn version(
        &self,
        path: &str,
        number: u64,
    ) -> Result<Option<Box<RawValue>>, Error> {
        #[derive(Deserialize)]
        struct Version {
            data: Option<Box<RawValue>>,
        }
        let query = BTreeMap::from([("version".to_owned(), number.to_string())]);
        let found = self.call::<Version>(Operation::Read, path, query).await?;
        Ok(found.and_then(|version| version.data))
    }

    pub(crate) async fn list(&self, path: &str) -> Result<Vec<String>, Error> {
        #[derive(Deserialize)]
        struct Listing {
            keys: Option<Vec<String>>,
        }
        let found = self.call::<Listing>(Operation::List, path, BTreeMap::new()).await?;
        Ok(found.and_then(|listing| listing.keys).unwrap_or_default())
    }

    /// The `key_info` of a listing.
    pub(crate) async fn list_details(&self, path: &str) -> Result<Value, Error> {
        let found = self.call::<Value>(Operation::List, path, BTreeMap::new()).await?;
        Ok(found.unwrap_or_default()["key_info"].take())
    }

    /// Sends a query to a namespace or mount.
    pub(crate) async fn query(
        &self,
        base: &str,
        query: Query<'_>,
        body: &impl Serialize,
    ) -> Result<Option<Value>, Error> {
        let path = match query {
            Query::Token => format!("{base}auth/token/lookup-accessor"),
            Query::Lease => format!("{base}sys/leases/lookup"),
            Query::Preflight => format!("{base}sys/access/preflight"),
            Query::DataKey(key) => format!("{base}datakey/plaintext/{key}"),
            Query::Decrypt(key) => format!("{base}decrypt/{key}"),
            Query::Hmac(key) => format!("{base}hmac/{key}"),
        };
        match Box::pin(self.client.write(&path, body)).await.and_then(|found| found.value()) {
            Ok(found) => Ok(Some(found).filter(Value::is_object)),
            Err(error) if error.code() == Some(ErrorCode::NotFound) => Ok(None),
            Err(error) => Err((self.side)(error)),
        }
    }

    async fn call<T: DeserializeOwned>(
        &self,
        operation: Operation,
        path: &str,
        query: BTreeMap<String, String>,
    ) -> Result<Option<T>, Error> {
        let logical = self.client.logical();
        let response = match operation {
            Operation::List => Box::pin(logical.list_all(operation, path, &query)).await,
            _ => Box::pin(logical.call_with_query(operation, path, &query, None)).await,
        };
        match response {
            Ok(response) if response.data.is_empty() => Ok(None),
            Ok(response) => response.parse().map_err(self.side),
            Err(error) if error.code() == Some(ErrorCode::NotFound) => Ok(None),
            Err(error) => Err((self.side)(error)),
        }
    }
}

/// Some routes return 400 or 405 for an object that does not exist.
pub(crate) fn absent_if_invalid(
    read: Result<Option<Value>, Error>,
) -> Result<Option<Value>, Error> {
    use ErrorCode::{InvalidRequest, UnsupportedOperation};
    match read {
        Err(Error::Source(cause) | Error::Target(cause))
            if matches!(cause.code(), Some(InvalidRequest | UnsupportedOperation)) =>
        {
            Ok(None)
        }
        read => read,
    }
}
