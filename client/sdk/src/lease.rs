//! Typed calls for leases.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::json;

use crate::{Client, Error, Keeper};

/// Credentials whose lease is renewed until they are dropped. Dropping them does not revoke it.
#[derive(Debug)]
#[non_exhaustive]
pub struct Leased<T> {
    /// The credentials.
    pub data: T,
    /// The ID for [`Client::revoke_lease`].
    pub lease_id: String,
    /// Renews the lease, and reports when to replace it.
    pub keeper: Keeper,
}

impl Client {
    /// Reads dynamic credentials and starts renewing their lease. With request IDs, a retry after
    /// a lost response returns the same credentials.
    pub async fn lease<T: DeserializeOwned>(&self, path: &str) -> Result<Leased<T>, Error> {
        let response = self.logical().borrow(path).await?;
        let keeper = self.keep(&response)?;
        Ok(Leased { data: response.parse()?, lease_id: response.lease_id, keeper })
    }

    /// Renews a lease for `increment` from now, and returns the TTL that was granted.
    pub async fn renew_lease(&self, id: &str, increment: Duration) -> Result<Duration, Error> {
        let body = json!({"lease_id": id, "increment": increment.as_secs()});
        Ok(Duration::from_secs(self.write("sys/leases/renew", &body).await?.lease_duration_s))
    }

    /// Revokes a lease. The token needs `update` on `sys/leases/revoke/ID`, which a policy can
    /// limit to a prefix, or on `sys/leases/revoke`.
    pub async fn revoke_lease(&self, id: &str) -> Result<(), Error> {
        match self.write(&format!("sys/leases/revoke/{id}"), &json!({})).await {
            Err(error) if error.code() == Some(crate::ErrorCode::PermissionDenied) => {
                self.write("sys/leases/revoke", &json!({"lease_id": id})).await.map(drop)
            }
            result => result.map(drop),
        }
    }
}
