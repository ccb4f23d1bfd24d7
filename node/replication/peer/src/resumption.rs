//! Both ends of the `SnapshotResumption` service. With a peer that lacks it, a transfer starts at
//! the first chunk.

use conclave_ports::yield_once;
use conclave_proto::v1;
use conclave_proto::v1::snapshot_part::Part;
use conclave_proto::v1::snapshot_resumption_client::SnapshotResumptionClient;
use conclave_proto::v1::snapshot_resumption_server::SnapshotResumption;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::MESSAGE_BYTES_MAX;
use crate::access::Kind;
use crate::client::client;
use crate::service::{PeerService, status_of};

#[tonic::async_trait]
impl SnapshotResumption for PeerService {
    async fn offer(
        &self,
        request: Request<v1::SnapshotOffer>,
    ) -> Result<Response<v1::SnapshotOffset>, Status> {
        let from = request.get_ref().start.as_ref().map_or(0, |start| start.from);
        self.check(&request, from, Kind::Raft)?;
        self.raft()?.on_snapshot_offer(request.into_inner()).map(Response::new).map_err(status_of)
    }

    type FetchStream = BoxStream<'static, Result<v1::SnapshotPart, Status>>;

    async fn fetch(
        &self,
        request: Request<v1::ResumeFetchRequest>,
    ) -> Result<Response<Self::FetchStream>, Status> {
        let fetch = request.get_ref().request.unwrap_or_default();
        self.check(&request, fetch.from, Kind::Raft)?;
        let (stored, mut offset) = (request.into_inner(), 0);
        let missing = self.handler.fetch_snapshot(&fetch)?.try_filter(move |part| {
            if matches!(&part.part, Some(Part::Start(start)) if start.header == stored.header) {
                offset = stored.chunks;
            }
            let is_stored = matches!(&part.part, Some(Part::Chunk(chunk)) if chunk.number < offset);
            // Skipping gigabytes must not occupy the thread.
            yield_once().map(move |()| !is_stored)
        });
        Ok(Response::new(missing.map_err(status_of).boxed()))
    }
}

pub(crate) async fn offer(
    channel: Channel,
    offer: v1::SnapshotOffer,
) -> Result<Response<v1::SnapshotOffset>, Status> {
    match SnapshotResumptionClient::new(channel).offer(offer).await {
        Err(status) if status.code() == Code::Unimplemented => {
            Ok(Response::new(v1::SnapshotOffset::default()))
        }
        result => result,
    }
}

pub(crate) async fn fetch(
    channel: Channel,
    request: v1::ResumeFetchRequest,
) -> Result<Response<Streaming<v1::SnapshotPart>>, Status> {
    let whole = request.request.unwrap_or_default();
    if request.chunks > 0 {
        let resuming = SnapshotResumptionClient::new(channel.clone());
        match resuming.max_decoding_message_size(MESSAGE_BYTES_MAX).fetch(request).await {
            Err(status) if status.code() == Code::Unimplemented => {}
            result => return result,
        }
    }
    client(channel).fetch_snapshot(whole).await
}
