//! AWS KMS: the client that the seal and managed keys share.

mod device;
mod seal;
mod unnamed;

use conclave_cloud::aws::{self, Credentials, Identity, Service};
use conclave_cloud::{Cloud, Error};
use futures::lock::Mutex;
use serde_json::Value;

pub(crate) use device::AwsKey;
pub(crate) use seal::AwsKms;
pub(crate) use unnamed::UnnamedKeys;

struct Client {
    cloud: Cloud,
    endpoint: String,
    identity: Identity,
    /// The ARN and session name of a role to assume with `identity`.
    role: Option<(String, String)>,
    /// Caches the role's credentials. A seal makes few calls, and assumes the role for each.
    session: Option<Mutex<Option<Credentials>>>,
}

impl Client {
    async fn call(&self, region: &str, target: &str, body: &Value) -> Result<Value, Error> {
        let credentials = self.credentials(region).await?;
        let kms = Service::new(&self.cloud, "kms", region, &self.endpoint);
        kms.json(&credentials, target, body).await
    }

    async fn credentials(&self, region: &str) -> Result<Credentials, Error> {
        let Some((arn, name)) = &self.role else {
            return self.identity.credentials(&self.cloud).await;
        };
        let assume = async {
            let credentials = self.identity.credentials(&self.cloud).await?;
            let sts = Service::new(&self.cloud, "sts", region, "");
            aws::assume_role(&sts, &credentials, arn, name, "").await
        };
        let Some(session) = &self.session else { return assume.await };
        let mut session = session.lock().await;
        match &*session {
            Some(cached) if self.cloud.now_ms() + REFRESH_MARGIN_MS < cached.expires_ms => {
                Ok(cached.clone())
            }
            _ => Ok(session.insert(assume.await?).clone()),
        }
    }
}

const DEFAULT_REGION: &str = "us-east-1";
const REFRESH_MARGIN_MS: u64 = 300_000;
