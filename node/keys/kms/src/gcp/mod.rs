//! Google Cloud KMS: the client that the seal and managed keys share.

mod device;
mod seal;

use conclave_cloud::gcp::Identity;
use conclave_cloud::{Cloud, Error};
use http::Method;
use serde_json::Value;

pub(crate) use device::GcpKey;
pub(crate) use seal::CloudKms;

struct Client {
    cloud: Cloud,
    identity: Identity,
}

impl Client {
    /// Sends a POST, or a GET if there is no body.
    async fn call(&self, url: &str, body: Option<&Value>) -> Result<Value, Error> {
        let token = self.identity.token(&self.cloud).await?;
        let method = if body.is_some() { Method::POST } else { Method::GET };
        self.cloud.json(method, url, &token.value, body).await
    }
}
