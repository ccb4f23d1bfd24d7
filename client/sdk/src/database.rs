//! Typed calls for the database secrets engine.

use serde::Deserialize;
use serde_json::json;

use crate::{Client, Error, Leased, Operation, SecretString};

/// A database secrets engine, returned by [`Client::database`].
#[derive(Debug, Clone)]
pub struct Database {
    client: Client,
    mount: String,
}

/// A database account.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct DatabaseCredentials {
    /// The account's name.
    pub username: String,
    /// Its password.
    pub password: SecretString,
}

impl Client {
    /// Returns a handle for the database engine at `mount`.
    pub fn database(&self, mount: &str) -> Database {
        Database { client: self.clone(), mount: mount.trim_matches('/').to_owned() }
    }
}

impl Database {
    /// Creates an account for a dynamic role.
    pub async fn credentials(&self, role: &str) -> Result<Leased<DatabaseCredentials>, Error> {
        self.client.lease(&format!("{}/creds/{role}", self.mount)).await
    }

    /// Reads the current password of a static role.
    pub async fn static_credentials(&self, role: &str) -> Result<DatabaseCredentials, Error> {
        let path = format!("{}/static-creds/{role}", self.mount);
        self.client.logical().call(Operation::Read, &path, None).await?.parse()
    }

    /// Changes the password of a static role.
    pub async fn rotate(&self, role: &str) -> Result<(), Error> {
        self.client.write(&format!("{}/rotate-role/{role}", self.mount), &json!({})).await.map(drop)
    }
}
