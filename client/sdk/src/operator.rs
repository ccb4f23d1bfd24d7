//! Administration of the cluster and its nodes.
//!
//! A call that acts on one node takes that node's address. The others go to the leader or to any
//! node.

use std::fmt;

use bytes::Bytes;
use conclave_proto::v1::operator_client::OperatorClient;
use conclave_proto::v1::{
    CreateJoinTokenRequest, DemoteMemberRequest, InitRequest, JoinClusterRequest, MembersRequest,
    NodeStatusRequest, PromoteMemberRequest, RemoveMemberRequest, SealRequest, StepDownRequest,
    UnsealRequest,
};
pub use conclave_proto::v1::{
    MemberStatus, MembersResponse as Membership, NodeStatusResponse as NodeStatus,
};

use crate::client::Client;
use crate::cluster::Route;
use crate::error::Error;
use crate::logical::Operation;
use crate::retry::Replay;

/// Administers the cluster and its nodes. Returned by [`Client::operator`].
#[derive(Debug, Clone)]
pub struct Operator {
    pub(crate) client: Client,
}

/// The result of initialization, which is returned only once. It does not implement `Debug`.
pub struct InitResult {
    /// The unseal key shares or, with auto-unseal, the recovery key shares.
    pub keys: Vec<Bytes>,
    /// The initial root token.
    pub root_token: String,
}

/// A join token. Its `Debug` does not show the token.
pub struct JoinToken {
    /// The token to pass to the new node.
    pub token: String,
    /// The token's TTL in milliseconds.
    pub ttl_ms: u64,
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken").field("ttl_ms", &self.ttl_ms).finish_non_exhaustive()
    }
}

impl Operator {
    pub(crate) fn new(client: Client) -> Self {
        Self { client }
    }

    /// Returns the status of the node at `address`, or of any node. Needs no token.
    pub async fn status(&self, address: Option<&str>) -> Result<NodeStatus, Error> {
        let client = &self.client;
        client
            .call(route(address, Route::Any)?, Replay::Free, |channel| {
                let request = client.request(NodeStatusRequest {});
                async move { OperatorClient::new(channel).status(request).await }
            })
            .await
    }

    /// Initializes a cluster with the node at `address` as its first member. Pass 0 for both
    /// numbers to create no recovery shares with auto-unseal. Needs no token.
    pub async fn init(
        &self,
        address: &str,
        secret_shares: u32,
        secret_threshold: u32,
    ) -> Result<InitResult, Error> {
        let client = &self.client;
        let created = client
            .call(route(Some(address), Route::Any)?, Replay::Once, |channel| {
                let request = client.request(InitRequest { secret_shares, secret_threshold });
                async move { OperatorClient::new(channel).init(request).await }
            })
            .await?;
        Ok(InitResult { keys: created.keys, root_token: created.root_token })
    }

    /// Submits one key share to the node at `address`. A repeated share counts once, so the call is
    /// retried after a lost response. Needs no token.
    pub async fn unseal(&self, address: &str, key: impl Into<Bytes>) -> Result<NodeStatus, Error> {
        self.unseal_or_reset(address, UnsealRequest { key: key.into(), ..Default::default() }).await
    }

    /// Like [`unseal`](Self::unseal), and approves the migration to the node's configured seal.
    pub async fn unseal_and_migrate(
        &self,
        address: &str,
        key: impl Into<Bytes>,
    ) -> Result<NodeStatus, Error> {
        let message = UnsealRequest { key: key.into(), reset: false, migrate: true };
        self.unseal_or_reset(address, message).await
    }

    /// Discards the key shares submitted to the node at `address`. Needs no token.
    pub async fn unseal_reset(&self, address: &str) -> Result<NodeStatus, Error> {
        self.unseal_or_reset(address, UnsealRequest { reset: true, ..Default::default() }).await
    }

    async fn unseal_or_reset(
        &self,
        address: &str,
        message: UnsealRequest,
    ) -> Result<NodeStatus, Error> {
        let client = &self.client;
        client
            .call(route(Some(address), Route::Any)?, Replay::Free, |channel| {
                let request = client.request(message.clone());
                async move { OperatorClient::new(channel).unseal(request).await }
            })
            .await
    }

    /// Seals the node at `address`.
    pub async fn seal(&self, address: &str) -> Result<(), Error> {
        let client = &self.client.for_hand_over();
        client
            .call(route(Some(address), Route::Any)?, Replay::Once, |channel| {
                let request = client.request(SealRequest {});
                async move { OperatorClient::new(channel).seal(request).await }
            })
            .await?;
        Ok(())
    }

    /// Returns the current members, sorted by ID.
    pub async fn members(&self) -> Result<Vec<MemberStatus>, Error> {
        Ok(self.membership().await?.members)
    }

    /// Returns the current members, the cluster's epoch and the key that verifies its snapshots.
    pub async fn membership(&self) -> Result<Membership, Error> {
        let client = &self.client;
        client
            .send_read(|channel| {
                let request = client.request(MembersRequest {});
                async move { OperatorClient::new(channel).members(request).await }
            })
            .await
    }

    /// Creates a single-use join token. A `ttl_ms` of 0 selects the default and maximum of 10
    /// minutes.
    pub async fn create_join_token(&self, ttl_ms: u64) -> Result<JoinToken, Error> {
        let client = &self.client;
        let created = client
            .call(Route::Leader, Replay::Once, |channel| {
                let request = client.request(CreateJoinTokenRequest { ttl_ms });
                async move { OperatorClient::new(channel).create_join_token(request).await }
            })
            .await?;
        Ok(JoinToken { token: created.token, ttl_ms: created.ttl_ms })
    }

    /// Creates a join token that admits only a tiebreaker or, with `false`, only another node.
    /// The latter may take a tiebreaker's name.
    pub async fn create_join_token_with_role(
        &self,
        ttl_ms: u64,
        tiebreaker: bool,
    ) -> Result<JoinToken, Error> {
        let (logical, path) = (self.client.logical(), "sys/storage/raft/join-token");
        let body = serde_json::json!({"ttl_ms": ttl_ms, "tiebreaker": tiebreaker});
        let created = logical.call(Operation::Write, path, Some(&body)).await?.value()?;
        match (created["token"].as_str(), created["ttl_ms"].as_u64()) {
            (Some(token), Some(ttl_ms)) if created["tiebreaker"] == tiebreaker => {
                Ok(JoinToken { token: token.to_owned(), ttl_ms })
            }
            _ => Err(Error::Refused {
                code: crate::ErrorCode::UnsupportedOperation,
                message: "the server cannot bind a role to a join token; upgrade it".into(),
                data: None,
            }),
        }
    }

    /// Removes the member with this name or decimal Raft ID. The ID cannot be used again.
    pub async fn remove_member(&self, server_id: &str) -> Result<(), Error> {
        let client = &self.client.for_hand_over();
        client
            .call(Route::Leader, Replay::Once, |channel| {
                let message = RemoveMemberRequest { server_id: server_id.to_owned() };
                let request = client.request(message);
                async move { OperatorClient::new(channel).remove_member(request).await }
            })
            .await?;
        Ok(())
    }

    /// Joins the node at `address` to a cluster. With an empty `join_token`, the node uses its
    /// configured join secret. `leader_cluster_addr` may be empty if the token or the configuration
    /// names a peer; a node with `retry_join` contacts only those peers. Needs no token.
    pub async fn join(
        &self,
        address: &str,
        join_token: &str,
        leader_cluster_addr: &str,
        non_voter: bool,
    ) -> Result<(), Error> {
        let message = JoinClusterRequest {
            join_token: join_token.to_owned(),
            leader_cluster_addr: leader_cluster_addr.to_owned(),
            non_voter,
            ..JoinClusterRequest::default()
        };
        self.join_cluster(address, message).await
    }

    /// Joins by the API URL of a member whose cluster port is its API port plus one. A node without
    /// a join secret completes the join once it is unsealed.
    pub async fn join_by_url(
        &self,
        address: &str,
        leader_api_addr: &str,
        non_voter: bool,
    ) -> Result<(), Error> {
        let message = JoinClusterRequest {
            leader_api_addr: leader_api_addr.to_owned(),
            non_voter,
            ..JoinClusterRequest::default()
        };
        self.join_cluster(address, message).await
    }

    async fn join_cluster(&self, address: &str, message: JoinClusterRequest) -> Result<(), Error> {
        let client = &self.client;
        client
            .call(route(Some(address), Route::Any)?, Replay::Once, |channel| {
                let request = client.request(message.clone());
                async move { OperatorClient::new(channel).join_cluster(request).await }
            })
            .await?;
        Ok(())
    }

    /// Promotes the non-voter with this name or decimal Raft ID.
    pub async fn promote_member(&self, server_id: &str) -> Result<(), Error> {
        let client = &self.client;
        client
            .call(Route::Leader, Replay::Once, |channel| {
                let message = PromoteMemberRequest { server_id: server_id.to_owned() };
                let request = client.request(message);
                async move { OperatorClient::new(channel).promote_member(request).await }
            })
            .await?;
        Ok(())
    }

    /// Demotes the voter with this name or decimal Raft ID to a permanent non-voter.
    pub async fn demote_member(&self, server_id: &str) -> Result<(), Error> {
        let client = &self.client.for_hand_over();
        client
            .call(Route::Leader, Replay::Once, |channel| {
                let message = DemoteMemberRequest { server_id: server_id.to_owned() };
                let request = client.request(message);
                async move { OperatorClient::new(channel).demote_member(request).await }
            })
            .await?;
        Ok(())
    }

    /// Transfers leadership to another voter.
    pub async fn step_down(&self) -> Result<(), Error> {
        let client = &self.client.for_hand_over();
        client
            .call(Route::Leader, Replay::Once, |channel| {
                let request = client.request(StepDownRequest {});
                async move { OperatorClient::new(channel).step_down(request).await }
            })
            .await?;
        Ok(())
    }
}

pub(crate) fn route(address: Option<&str>, otherwise: Route) -> Result<Route, Error> {
    match address {
        Some(text) => Ok(Route::Node(text.parse()?)),
        None => Ok(otherwise),
    }
}
