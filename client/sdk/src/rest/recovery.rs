//! The `Recovery` service over HTTP.

use conclave_proto::v1;
use conclave_proto::v1::recovery_server::Recovery;
use conclave_proto::v1::restore_request::Part;
use http::Method;
use http_body_util::StreamBody;
use hyper::body::Frame;
use tonic::body::Body;
use tonic::codegen::tokio_stream::StreamExt;
use tonic::{Request, Response, Status, Streaming, async_trait};

use super::reply::{number, texts, value};
use super::secrets::Reply;
use super::{Call, Rest};

#[async_trait]
impl Recovery for Rest {
    async fn restore(
        &self,
        request: Request<Streaming<v1::RestoreRequest>>,
    ) -> Reply<v1::RestoreResponse> {
        let (metadata, _, mut parts) = request.into_parts();
        let Some(Part::Start(options)) = parts.message().await?.and_then(|first| first.part) else {
            return Err(Status::internal("a restore has no options"));
        };
        let frames = parts.map(|message| match message?.part {
            Some(Part::Data(data)) => Ok(Frame::data(data)),
            _ => Err(Status::internal("a snapshot part has no data")),
        });
        let path = match (options.dry_run, options.force) {
            (true, _) => "sys/storage/raft/snapshot-preview",
            (false, true) => "sys/storage/raft/snapshot-force",
            (false, false) => "sys/storage/raft/snapshot",
        };
        let body = Body::new(StreamBody::new(frames));
        let mut call = Call { body, ..Call::new(Method::POST, path, metadata) };
        let flags = [("force", options.force && options.dry_run), ("resume", options.resume)];
        for (name, _) in flags.into_iter().filter(|(_, is_set)| *is_set) {
            call.query.insert(name.into(), "true".into());
        }
        let reply = self.json(call).await?;
        let data = value(&reply.data);
        let undone = data["undone"].as_object().into_iter().flatten().map(|(kind, found)| {
            let (count, names) = (number(&found["count"]), texts(&found["names"]));
            (kind.clone(), v1::UndoneChanges { count, names })
        });
        Ok(Response::new(v1::RestoreResponse {
            revision: reply.revision,
            epoch: number(&data["epoch"]),
            paused: data["paused"] == true,
            undone: undone.collect(),
            warnings: reply.warnings,
        }))
    }

    async fn pause_status(
        &self,
        request: Request<v1::PauseStatusRequest>,
    ) -> Reply<v1::PauseStatusResponse> {
        let pause = self.seal_status(request.into_parts().0).await?.pause;
        Ok(Response::new(v1::PauseStatusResponse {
            paused: pause.paused,
            cause: pause.pause_cause,
            since: pause.paused_since,
        }))
    }
}
