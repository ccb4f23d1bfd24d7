//! The latency of etcd's watch.

use anyhow::Context;
use futures::{StreamExt, stream};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic_prost::ProstCodec;

use super::{Empty, Etcd, MEMBERS, PUT, Put, Range, call};
use crate::watch::Latency;

impl Etcd {
    /// Writes one key at the leader, and watches it there or at a follower.
    pub(crate) async fn watch_latency(
        &self,
        at_leader: bool,
        latency: &Latency,
    ) -> anyhow::Result<String> {
        let member = (self.leader + usize::from(!at_leader)) % MEMBERS;
        let mut grpc = Grpc::new(self.channel(member).await?);
        grpc.ready().await?;
        let create = WatchRequest { create: Some(Range { key: KEY.into() }) };
        let requests = tonic::Request::new(stream::iter([create]).chain(stream::pending()));
        let path = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
        let codec = ProstCodec::<WatchRequest, WatchResponse>::default();
        let mut responses = grpc.streaming(requests, path, codec).await?.into_inner();
        responses.message().await?.context("etcd did not create the watch")?;
        let leader = self.channel(self.leader).await?;
        let write = async |number: usize| {
            let put = Put { key: KEY.into(), value: number.to_string().into() };
            call(&leader, None, PUT, put).await.map(|Empty {}| ())
        };
        let observe = async |_| {
            while responses.message().await?.context("the watch ended")?.events.is_empty() {}
            Ok(())
        };
        latency.measure(write, observe).await
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct WatchRequest {
    #[prost(message, optional, tag = "1")]
    create: Option<Range>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WatchResponse {
    #[prost(message, repeated, tag = "11")]
    events: Vec<Empty>,
}

const KEY: &str = "watched";
