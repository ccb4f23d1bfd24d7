//! `Watch`: committed changes as a stream of messages.

use conclave_core::{Operation, WatchBatch};
use conclave_proto::v1::watch_server::Watch;
use conclave_proto::v1::{WatchEvent, WatchRequest, WatchResponse};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use tonic::{Request, Response, Status, async_trait};

use super::Handlers;
use super::context::{Ask, open};
use crate::error::Refusal;
use crate::subscriptions::{PATH, Subscriptions};

#[async_trait]
impl Watch for Handlers {
    type SubscribeStream = BoxStream<'static, Result<WatchResponse, Status>>;

    async fn subscribe(
        &self,
        request: Request<WatchRequest>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        let subscriptions = Subscriptions::of(request.extensions())?;
        let (context, WatchRequest { prefix, after, epoch, event_type }) = open(request)?;
        let event_type = if event_type.is_empty() { "*" } else { &event_type };
        let mut ask = Ask::new(Operation::Read, format!("{PATH}{event_type}"));
        ask.query.insert("prefix".into(), prefix);
        ask.query.extend(after.map(|after| ("after".into(), after.to_string())));
        ask.query.extend((epoch > 0).then(|| ("epoch".into(), epoch.to_string())));
        let (request, _permit) = self.request(context, ask)?;
        let batches = self.caller.service.watch(request).await.map_err(Refusal::from)?;
        let messages = subscriptions.until_shutdown(batches).map_ok(message);
        Ok(Response::new(messages.map_err(|error| Refusal::from(error).into()).boxed()))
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
