//! Forced promotion after the loss of the voters' region.

use conclave_proto::v1::logical_client::LogicalClient;
use conclave_proto::v1::{LogicalRequest, Operation};
use conclave_routes::fields::Boolean;
use conclave_routes::status::{
    PREVIEW_PROMOTION, PROMOTE, PromoteRequest, Promotion, PromotionQuery,
};
use conclave_routes::{Call, Method, ResponseData as _, UNEXPECTED};
use serde_json::Value;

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
        let query = PromotionQuery { region: region.map(str::to_owned) };
        let document = self.call_promotion(address, PREVIEW_PROMOTION.call(&[], &query)).await?;
        let status = Promotion::parse(&document)
            .ok_or_else(|| Error::Answer { message: UNEXPECTED.into() })?;
        if region.is_some() && status.possible && status.region.is_none() {
            let message = "this node's version cannot limit a promotion to a region".to_owned();
            return Err(Error::Config { message });
        }
        Ok(document)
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
        if region.is_some() {
            // An older node would ignore the field.
            self.promotion_status_in(address, region).await?;
        }
        let (key, region) = (Some(share.to_owned()), region.map(str::to_owned));
        let call = PROMOTE.call(&[], &PromoteRequest { key, region, ..PromoteRequest::default() });
        self.call_promotion(address, call).await
    }

    /// Like [`Self::submit_promotion_share_in`], on copies of the members' data. They are marked for
    /// good as a rehearsal, which never calls production. Every share must be submitted this way.
    pub async fn submit_rehearsal_share(
        &self,
        address: &str,
        share: &str,
        region: Option<&str>,
    ) -> Result<Value, Error> {
        // An older node would ignore the field, and run a real promotion.
        let status = self.promotion_status_in(address, region).await?;
        if Promotion::parse(&status).is_none_or(|status| status.rehearsal.is_none()) {
            let message = "this node's version cannot mark a rehearsal".to_owned();
            return Err(Error::Config { message });
        }
        let (key, region) = (Some(share.to_owned()), region.map(str::to_owned));
        let request = PromoteRequest { key, region, reset: None, rehearsal: Some(Boolean(true)) };
        self.call_promotion(address, PROMOTE.call(&[], &request)).await
    }

    /// Discards the shares submitted so far.
    pub async fn reset_promotion(&self, address: &str) -> Result<Value, Error> {
        let request = PromoteRequest { reset: Some(Boolean(true)), ..PromoteRequest::default() };
        self.call_promotion(address, PROMOTE.call(&[], &request)).await
    }

    /// Sends a request to the node at `address`, and returns the data of its response.
    async fn call_promotion(&self, address: &str, call: Call<Promotion>) -> Result<Value, Error> {
        let (operation, replay) = match call.method {
            Method::Get => (Operation::Read, Replay::Free),
            _ => (Operation::Write, Replay::Once),
        };
        let message = LogicalRequest {
            operation: operation.into(),
            body: call.body().map(|body| body.to_string().into()).unwrap_or_default(),
            query: call.query().into_iter().collect(),
            path: call.path,
            ..LogicalRequest::default()
        };
        let reply = self.client.call(Route::Node(address.parse()?), replay, |channel| {
            let request = self.client.request(message.clone());
            async move { LogicalClient::new(channel).call(request).await }
        });
        crate::kv::parse(&reply.await?.data)
    }
}
