//! The `Watch` service: streams committed changes.

use conclave_proto::v1::watch_server::Watch;
use conclave_proto::v1::{WatchEvent, WatchRequest, WatchResponse};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use tonic::{Request, Response, Status, async_trait};

use super::Handlers;
use super::context::{CoreCall, split};
use crate::core::{Operation, WatchBatch};
use crate::error::ApiError;
use crate::subscriptions::{PATH, Subscriptions};

#[async_trait]
impl Watch for Handlers {
    type SubscribeStream = BoxStream<'static, Result<WatchResponse, Status>>;

    async fn subscribe(
        &self,
        request: Request<WatchRequest>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        let subscriptions = Subscriptions::of(request.extensions())?;
        let (context, WatchRequest { prefix, after, epoch, event_type }) = split(request)?;
        let event_type = if event_type.is_empty() { "*" } else { &event_type };
        let mut call = CoreCall::new(Operation::Read, format!("{PATH}{event_type}"));
        call.query.insert("prefix".into(), prefix);
        call.query.extend(after.map(|after| ("after".into(), after.to_string())));
        call.query.extend((epoch > 0).then(|| ("epoch".into(), epoch.to_string())));
        let (request, _permit) = self.request(context, call)?;
        let batches =
            self.dispatcher.service.watch(request.request).await.map_err(ApiError::from)?;
        let messages = subscriptions.until_shutdown(batches).map_ok(message);
        Ok(Response::new(messages.map_err(|error| ApiError::from(error).into()).boxed()))
    }
}

fn message(WatchBatch { epoch, revision, resync, events }: WatchBatch) -> WatchResponse {
    let events = events.iter().map(|event| WatchEvent {
        revision: event.revision,
        event_type: event.event_type.clone(),
        path: event.path.clone(),
        operation: event.operation().to_owned(),
        version: event.version,
    });
    WatchResponse { epoch, revision, resync, events: events.collect() }
}
