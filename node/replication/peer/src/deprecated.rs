//! Adapters for the names of earlier releases.
#![expect(deprecated, reason = "the adapters refer to each other")]

use std::sync::Arc;

use conclave_ports::Ports;
use conclave_proto::v1;
use conclave_raft::{PeerError, Target};
use conclave_tls::NodeIdentity;
use conclave_topology::{Labels, MissingPlugins};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use zeroize::Zeroizing;

use crate::{Announcement, JoinError, JoinOptions, TonicTransport, join_cluster};
pub use crate::{
    PeerStatus as Standing, UnsealContext as UnsealPlace, most_informative as most_telling,
    peer_status as standing_of,
};

#[deprecated = "use `JoinOptions`"]
#[doc(hidden)]
pub struct JoinParams {
    pub identity: Arc<NodeIdentity>,
    pub ports: Ports,
    pub addresses: Vec<String>,
    pub token_id: Vec<u8>,
    pub secret: Zeroizing<Vec<u8>>,
    pub name: String,
    pub cluster_addr: String,
    pub api_addr: String,
    pub non_voter: bool,
}

#[deprecated = "use `join_cluster`"]
#[doc(hidden)]
pub async fn join(params: &JoinParams, feature_level: u32) -> Result<v1::JoinReply, JoinError> {
    join_with_labels(params, feature_level, &Labels::default()).await
}

#[deprecated = "use `join_cluster`"]
#[doc(hidden)]
pub async fn join_with_labels(
    params: &JoinParams,
    feature_level: u32,
    labels: &Labels,
) -> Result<v1::JoinReply, JoinError> {
    let options = JoinOptions {
        identity: params.identity.clone(),
        ports: params.ports.clone(),
        addresses: params.addresses.clone(),
        token_id: params.token_id.clone(),
        secret: params.secret.clone(),
        name: params.name.clone(),
        cluster_addr: params.cluster_addr.clone(),
        api_addr: params.api_addr.clone(),
        non_voter: params.non_voter,
        feature_level,
        labels: labels.clone(),
    };
    join_cluster(&options).await
}

type Call<T> = BoxFuture<'static, Result<T, PeerError>>;

#[doc(hidden)]
impl TonicTransport {
    #[deprecated = "use `send_announcement`"]
    pub fn announce(
        &self,
        target: &Target,
        request: v1::AnnounceRequest,
    ) -> Call<v1::AnnounceReply> {
        self.send_announcement(target, request.into())
    }

    #[deprecated = "use `send_announcement`"]
    pub fn announce_reached(
        &self,
        target: &Target,
        request: v1::AnnounceRequest,
        reached: &[u64],
    ) -> Call<v1::AnnounceReply> {
        self.send_announcement(target, Announcement { request, reached: reached.to_vec() })
    }

    #[deprecated = "use `member_status`"]
    pub fn status_with_labels(
        &self,
        target: &Target,
        request: v1::StatusRequest,
    ) -> Call<(v1::StatusReply, Option<Labels>, MissingPlugins)> {
        let status = self.member_status(target, request);
        status.map(|(reply, report)| Ok((reply?, report.labels, report.missing_plugins))).boxed()
    }
}
