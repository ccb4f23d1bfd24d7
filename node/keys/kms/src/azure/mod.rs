//! Azure Key Vault and Managed HSM: the client that the seal and managed keys share.

mod device;
mod seal;

use conclave_cloud::azure::Identity;
use conclave_cloud::{Cloud, Error};
use http::Method;
use serde_json::Value;

pub(crate) use device::AzureKey;
pub(crate) use seal::KeyVault;

struct Client {
    cloud: Cloud,
    identity: Identity,
    /// The audience of access tokens.
    resource: String,
    key_url: String,
}

impl Client {
    /// Sends a POST, or a GET if there is no body. `path` follows the key's URL.
    async fn call(&self, path: &str, body: Option<&Value>) -> Result<Value, Error> {
        let token = self.identity.token(&self.cloud, &self.resource).await?;
        let url = format!("{}{path}?api-version=7.4", self.key_url);
        let method = if body.is_some() { Method::POST } else { Method::GET };
        self.cloud.json(method, &url, &token.value, body).await
    }
}
