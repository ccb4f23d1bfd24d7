//! Audits the outcome of a streaming request, even if its client disconnects.

use std::sync::Arc;

use conclave_core::{Admitted, Error, ErrorCode, Request, Response};
use conclave_ports::Ports;

/// An authorized request whose body or response is streamed outside the request pipeline. If it is
/// dropped unfinished, it audits a client disconnect.
pub(super) struct AuditedStream {
    unfinished: Option<Admitted>,
    revision: u64,
    request: Arc<Request>,
    ports: Ports,
}

impl AuditedStream {
    pub(super) fn new(admitted: Admitted, request: Arc<Request>, ports: Ports) -> Self {
        let revision = admitted.revision();
        Self { unfinished: Some(admitted), revision, request, ports }
    }

    /// The revision at which the request was authorized.
    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    pub(super) fn request(&self) -> &Request {
        &self.request
    }

    /// Audits the outcome, and returns the result for the client.
    pub(super) async fn finish(
        &mut self,
        outcome: Result<Response, Error>,
    ) -> Result<Response, Error> {
        let Some(admitted) = self.unfinished.take() else { return outcome };
        admitted.conclude(&self.request, outcome).await
    }

    /// Audits a failure, and returns the error for the client.
    pub(super) async fn fail(&mut self, error: Error) -> Error {
        match self.finish(Err(error)).await {
            Err(error) => error,
            Ok(_) => {
                Error::internal("the request failed because the audit log could not be written")
            }
        }
    }
}

impl Drop for AuditedStream {
    fn drop(&mut self) {
        let (Some(admitted), request) = (self.unfinished.take(), self.request.clone()) else {
            return;
        };
        let record = async move {
            let gone = Error::new(
                ErrorCode::Unavailable,
                "the client disconnected before the end of the stream",
            );
            // There is no client to return a failure to, and the server log already has it.
            let _ = admitted.conclude(&request, Err(gone)).await;
        };
        self.ports.spawn.spawn("end-of-stream", Box::pin(record));
    }
}
