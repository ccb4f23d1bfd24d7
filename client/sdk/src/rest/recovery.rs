//! The `Recovery` and `Backup` services over HTTP.

use conclave_proto::v1::backup_server::Backup;
use conclave_proto::v1::recovery_server::Recovery;
use conclave_proto::v1::restore_request::Part;
use conclave_proto::v1::{self, backup_upload};
use conclave_routes::restore::Options;
use http::Method;
use http_body_util::StreamBody;
use hyper::body::Frame;
use tonic::body::Body;
use tonic::codegen::tokio_stream::StreamExt;
use tonic::metadata::MetadataMap;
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
        let v1::RestoreOptions { force, resume, dry_run } = options;
        let query = Options { resume, ..Options::default() }.to_query();
        let start = v1::BackupUploadStart { force, dry_run, query };
        let reply = self.json(upload(start, metadata, Body::new(StreamBody::new(frames)))).await?;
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

#[async_trait]
impl Backup for Rest {
    async fn upload(
        &self,
        request: Request<Streaming<v1::BackupUpload>>,
    ) -> Reply<v1::LogicalResponse> {
        let (metadata, _, mut parts) = request.into_parts();
        let first = parts.message().await?.and_then(|first| first.part);
        let Some(backup_upload::Part::Start(start)) = first else {
            return Err(Status::internal("a restore has no options"));
        };
        let frames = parts.map(|message| match message?.part {
            Some(backup_upload::Part::Data(data)) => Ok(Frame::data(data)),
            _ => Err(Status::internal("a snapshot part has no data")),
        });
        let call = upload(start, metadata, Body::new(StreamBody::new(frames)));
        self.json(call).await.map(Response::new)
    }
}

/// Builds the HTTP request that restores or previews the snapshot in `body`.
fn upload(start: v1::BackupUploadStart, metadata: MetadataMap, body: Body) -> Call {
    let v1::BackupUploadStart { force, dry_run, mut query } = start;
    let path = match (dry_run, force) {
        (true, _) => "sys/storage/raft/snapshot-preview",
        (false, true) => "sys/storage/raft/snapshot-force",
        (false, false) => "sys/storage/raft/snapshot",
    };
    if force && dry_run {
        query.insert("force".into(), "true".into());
    }
    Call { body, query, ..Call::new(Method::POST, path, metadata) }
}
