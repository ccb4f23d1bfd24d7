//! Shorthands for requests to API paths.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::kv::or_absent;
use crate::{Client, Error, ErrorCode, LogicalResponse, Operation};

impl Client {
    /// Reads a secret as `T`, or `None` if it does not exist or was deleted. The path is written as
    /// for `conclave kv get`, for either KV version; finding the version costs one more request.
    ///
    /// ```no_run
    /// # async fn example(client: conclave_sdk::Client) -> Result<(), conclave_sdk::Error> {
    /// #[derive(serde::Deserialize)]
    /// struct Smtp {
    ///     host: String,
    ///     password: conclave_sdk::SecretString,
    /// }
    /// let smtp = client.get::<Smtp>("secret/smtp").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Error> {
        #[derive(Deserialize)]
        struct Version<T> {
            data: T,
        }
        let mount = self.mount_of(path).await?;
        match self.read(&mount.data_path(path)).await? {
            Some(found) if mount.kv_version == Some(2) => {
                Ok(Some(found.parse::<Version<T>>()?.data))
            }
            found => found.map(|found| found.parse()).transpose(),
        }
    }

    /// Reads an API path. Returns `None` if nothing is there; a missing mount is an error.
    pub async fn read(&self, path: &str) -> Result<Option<LogicalResponse>, Error> {
        match self.logical().call(Operation::Read, path, None).await {
            // A deleted KV version comes with its metadata.
            Err(Error::Refused { code: ErrorCode::NotFound, data: Some(data), .. })
                if data.as_bytes().starts_with(b"{") =>
            {
                Ok(None)
            }
            result => or_absent(result),
        }
    }

    /// Writes a JSON object to an API path.
    pub async fn write(&self, path: &str, body: &impl Serialize) -> Result<LogicalResponse, Error> {
        let body = serde_json::to_string(body).map_err(|_| Error::Argument {
            message: "the request body cannot be serialized as JSON".into(),
        })?;
        self.logical().call_with_text(Operation::Write, path, &BTreeMap::new(), Some(body)).await
    }

    /// Lists all keys under an API path. Keys that end in `/` are folders.
    pub async fn list(&self, path: &str) -> Result<Vec<String>, Error> {
        #[derive(Deserialize)]
        struct Listing {
            keys: Option<Vec<String>>,
        }
        let path = format!("{}/", path.trim_end_matches('/'));
        match or_absent(self.logical().list_all(Operation::List, &path, &BTreeMap::new()).await)? {
            Some(found) => Ok(found.parse::<Listing>()?.keys.unwrap_or_default()),
            None => Ok(Vec::new()),
        }
    }

    /// Deletes an API path.
    pub async fn delete(&self, path: &str) -> Result<(), Error> {
        self.logical().call(Operation::Delete, path, None).await.map(drop)
    }
}
