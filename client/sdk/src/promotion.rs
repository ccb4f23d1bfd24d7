//! Forced promotion after the loss of the voters' region.

use conclave_proto::v1::logical_client::LogicalClient;
use conclave_proto::v1::{LogicalRequest, Operation};
use serde_json::{Value, json};

use crate::cluster::Route;
use crate::error::Error;
use crate::operator::Operator;
use crate::retry::Replay;

/// These calls go to the surviving node at `address`, and need no token. Each returns the response of
/// `sys/storage/raft/region/promote`.
impl Operator {
    /// Previews a promotion: whether it is possible, the survivors, and the age of their state.
    pub async fn promotion_status(&self, address: &str) -> Result<Value, Error> {
        self.promotion_status_in(address, None).await
    }

    /// Like [`Self::promotion_status`], with the voters in `region` instead of that node's region.
    pub async fn promotion_status_in(
        &self,
        address: &str,
        region: Option<&str>,
    ) -> Result<Value, Error> {
        self.call_promotion(address, None, region).await
    }

    /// Submits a key share in hex or base64. The share that reaches the threshold makes the
    /// survivors the cluster, and **loses the writes that none of them has**.
    pub async fn submit_promotion_share(&self, address: &str, share: &str) -> Result<Value, Error> {
        self.submit_promotion_share_in(address, share, None).await
    }

    /// Like [`Self::submit_promotion_share`], with the voters in `region`. Later shares may omit it.
    pub async fn submit_promotion_share_in(
        &self,
        address: &str,
        share: &str,
        region: Option<&str>,
    ) -> Result<Value, Error> {
        let mut body = json!({"key": share});
        if let Some(region) = region {
            // An older node would ignore the field.
            self.promotion_status_in(address, Some(region)).await?;
            body["region"] = region.into();
        }
        self.call_promotion(address, Some(body), None).await
    }

    /// Discards the shares submitted so far.
    pub async fn reset_promotion(&self, address: &str) -> Result<Value, Error> {
        self.call_promotion(address, Some(json!({"reset": true})), None).await
    }

    async fn call_promotion(
        &self,
        address: &str,
        body: Option<Value>,
        region: Option<&str>,
    ) -> Result<Value, Error> {
        let (operation, replay) = match body {
            Some(_) => (Operation::Write, Replay::Once),
            None => (Operation::Read, Replay::Free),
        };
        let message = LogicalRequest {
            operation: operation.into(),
            path: "sys/storage/raft/region/promote".to_owned(),
            body: body.map(|body| body.to_string().into()).unwrap_or_default(),
            query: region.map(|region| ("region".into(), region.into())).into_iter().collect(),
            ..LogicalRequest::default()
        };
        let reply = self.client.call(Route::Node(address.parse()?), replay, |channel| {
            let request = self.client.request(message.clone());
            async move { LogicalClient::new(channel).call(request).await }
        });
        let status: Value = crate::kv::parse(&reply.await?.data)?;
        if region.is_some() && status["possible"] == true && status["region"].is_null() {
            let message = "this node's version cannot limit a promotion to a region".to_owned();
            return Err(Error::Config { message });
        }
        Ok(status)
    }
}
