//! The `Recovery` service: restores with options, and the pause state.

use std::collections::BTreeMap;
use std::io;

use conclave_proto::v1::recovery_server::Recovery;
use conclave_proto::v1::restore_request::Part;
use conclave_proto::v1::{
    PauseStatusRequest, PauseStatusResponse, RestoreOptions, RestoreRequest, RestoreResponse,
    UndoneChanges,
};
use futures::StreamExt;
use serde::Deserialize;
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
        let path = if dry_run { PREVIEW } else { restore_path(force) };
        let call = CoreCall {
            query: restore_query(resume),
            ..CoreCall::new(Operation::Write, path.into())
        };
        let (request, permit) = self.request(context, call)?;
        let bytes = parts.map(|message| match message {
            Ok(RestoreRequest { part: Some(Part::Data(data)) }) => Ok(data),
            Ok(_) => Err(io::Error::new(io::ErrorKind::InvalidData, "a message contains no data")),
            Err(status) => Err(io::Error::other(status.message().to_owned())),
        });
        let response =
            self.dispatcher.restore(request.request, force, bytes.boxed(), permit).await?;
        let Report { epoch, paused, undone } = parse_data(response.data.as_ref())?;
        let undone = undone
            .into_iter()
            .map(|(kind, Changes { count, names })| (kind, UndoneChanges { count, names }))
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

/// An older leader returns only the epoch.
#[derive(Deserialize)]
struct Report {
    epoch: u64,
    #[serde(default)]
    paused: bool,
    #[serde(default)]
    undone: BTreeMap<String, Changes>,
}

#[derive(Deserialize)]
struct Changes {
    count: u64,
    names: Vec<String>,
}
