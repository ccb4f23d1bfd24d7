//! Shorthands for requests to API paths.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::kv::or_absent;
use crate::{Client, Error, ErrorCode, LogicalResponse, Mount, Operation};

/// A secret in the requests and responses of KV version 2.
#[derive(Serialize, Deserialize)]
struct Version<T> {
    data: T,
}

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
        let mount = self.mount_of(path).await?;
        match self.read(&mount.data_path(path)).await? {
            Some(found) if mount.kv_version == Some(2) => {
                Ok(Some(found.parse::<Version<T>>()?.data))
            }
            found => found.map(|found| found.parse()).transpose(),
        }
    }

    /// Writes a secret, and **replaces all its keys**. The path is written as for [`Self::get`].
    pub async fn put(&self, path: &str, secret: &impl Serialize) -> Result<(), Error> {
        let mount = self.kv_mount_of(path).await?;
        let written = match mount.kv_version {
            Some(2) => self.write(&mount.data_path(path), &Version { data: secret }).await,
            _ => self.write(path, secret).await,
        };
        written.map(drop)
    }

    /// Lists the secrets in a folder, written as for [`Self::get`]. Names that end in `/` are folders.
    pub async fn list_secrets(&self, folder: &str) -> Result<Vec<String>, Error> {
        let folder = folder.trim_end_matches('/');
        let mount = self.kv_mount_of(folder).await?;
        self.list(&mount.api_path("metadata", &format!("{folder}/"))).await
    }

    /// Deletes a secret, or on KV version 2 its latest version. The path is written as for
    /// [`Self::get`].
    pub async fn delete_secret(&self, path: &str) -> Result<(), Error> {
        self.delete(&self.kv_mount_of(path).await?.data_path(path)).await
    }

    async fn kv_mount_of(&self, path: &str) -> Result<Mount, Error> {
        let mount = self.mount_of(path).await?;
        if mount.kv_version.is_none() && mount.kind != "cubbyhole" {
            let message = format!("{} is not a KV engine; use write, list or delete", mount.path);
            return Err(Error::Argument { message });
        }
        Ok(mount)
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
