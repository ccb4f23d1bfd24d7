//! The `Recovery` and `Backup` services: restores with options, and the pause state.

use std::io;

use bytes::Bytes;
use conclave_proto::v1::backup_server::Backup;
use conclave_proto::v1::recovery_server::Recovery;
use conclave_proto::v1::restore_request::Part;
use conclave_proto::v1::{
    BackupUpload, BackupUploadStart, LogicalResponse, PauseStatusRequest, PauseStatusResponse,
    RestoreOptions, RestoreRequest, RestoreResponse, UndoneChanges, backup_upload,
};
use conclave_routes::restore::{Options, Outcome, Undone};
use futures::StreamExt;
use futures::stream::BoxStream;
use tonic::{Request, Response, Status, Streaming};

use super::Handlers;
use super::context::{self, CoreCall, parse_data};
use super::snapshot::{missing_start, restore_path};
use crate::backup::{PREVIEW, restore_query};
use crate::core::Operation;
use crate::status::pause_fields;

#[tonic::async_trait]
impl Recovery for Handlers {
    async fn restore(
        &self,
        request: Request<Streaming<RestoreRequest>>,
    ) -> Result<Response<RestoreResponse>, Status> {
        let (context, mut parts) = context::split(request)?;
        let Some(Part::Start(options)) = parts.message().await?.and_then(|first| first.part) else {
            return Err(missing_start().into());
        };
        let RestoreOptions { force, resume, dry_run } = options;
        let query = Options { resume, ..Options::default() }.to_query();
        let parts = parts.map(|message| match message?.part {
            Some(Part::Data(data)) => Ok(Some(data)),
            _ => Ok(None),
        });
        let start = BackupUploadStart { force, dry_run, query };
        let response = self.restore_backup(context, start, parts.boxed()).await?;
        let Outcome { epoch, paused, undone, .. } = parse_data(response.data.as_ref())?;
        let undone = undone
            .into_iter()
            .map(|(kind, Undone { count, names })| (kind, UndoneChanges { count, names }))
            .collect();
        let (revision, warnings) = (response.revision, response.warnings);
        Ok(Response::new(RestoreResponse { revision, epoch, paused, undone, warnings }))
    }

    async fn pause_status(
        &self,
        _: Request<PauseStatusRequest>,
    ) -> Result<Response<PauseStatusResponse>, Status> {
        let pause = pause_fields(self.dispatcher.service.pause());
        Ok(Response::new(PauseStatusResponse {
            paused: pause.paused,
            cause: pause.pause_cause,
            since: pause.paused_since,
        }))
    }
}

#[tonic::async_trait]
impl Backup for Handlers {
    async fn upload(
        &self,
        request: Request<Streaming<BackupUpload>>,
    ) -> Result<Response<LogicalResponse>, Status> {
        let (context, mut parts) = context::split(request)?;
        let first = parts.message().await?.and_then(|first| first.part);
        let Some(backup_upload::Part::Start(start)) = first else {
            return Err(missing_start().into());
        };
        let parts = parts.map(|message| match message?.part {
            Some(backup_upload::Part::Data(data)) => Ok(Some(data)),
            _ => Ok(None),
        });
        let response = self.restore_backup(context, start, parts.boxed()).await?;
        Ok(Response::new(LogicalResponse {
            data: response.data.unwrap_or_default(),
            warnings: response.warnings,
            revision: response.revision,
            ..LogicalResponse::default()
        }))
    }
}

impl Handlers {
    /// Restores or previews the backup in `parts`, where `None` is a message without data.
    async fn restore_backup(
        &self,
        context: context::Context,
        BackupUploadStart { force, dry_run, query }: BackupUploadStart,
        parts: BoxStream<'static, Result<Option<Bytes>, Status>>,
    ) -> Result<crate::core::Response, Status> {
        let path = if dry_run { PREVIEW } else { restore_path(force) };
        let call = CoreCall {
            query: restore_query(&query)?,
            ..CoreCall::new(Operation::Write, path.into())
        };
        let (request, permit) = self.request(context, call)?;
        let empty = || io::Error::new(io::ErrorKind::InvalidData, "a message contains no data");
        let bytes = parts.map(move |part| {
            part.map_err(|status| io::Error::other(status.message().to_owned()))?.ok_or_else(empty)
        });
        Ok(self.dispatcher.restore(request.request, force, bytes.boxed(), permit).await?)
    }
}
