//! The `Session` service. Requests are numbered within a session, which makes retries idempotent.

use conclave_proto::v1::session_server::Session;
use conclave_proto::v1::{
    SessionCloseRequest, SessionCloseResponse, SessionOpenRequest, SessionOpenResponse,
};
use serde::Deserialize;
use tonic::{Request, Response, Status, async_trait};

use super::Handlers;
use super::context::{CoreCall, split};
use crate::core::Operation;
use crate::error::ApiError;

#[async_trait]
impl Session for Handlers {
    async fn open(
        &self,
        request: Request<SessionOpenRequest>,
    ) -> Result<Response<SessionOpenResponse>, Status> {
        let (context, message) = split(request)?;
        let body = match message.ttl_ms {
            0 => "{}".to_owned(),
            ttl_ms => serde_json::json!({ "ttl_ms": ttl_ms }).to_string(),
        };
        let call = CoreCall::new(Operation::Write, "sys/sessions/open".to_owned()).with_body(body);
        let reply = self.call(context, call).await?;
        let opened: Opened = reply.parse()?;
        let session = hex::decode(&opened.session)
            .map_err(|_| ApiError::internal("the core's session is not hex"))?;
        Ok(Response::new(SessionOpenResponse { session: session.into(), ttl_ms: opened.ttl_ms }))
    }

    async fn close(
        &self,
        request: Request<SessionCloseRequest>,
    ) -> Result<Response<SessionCloseResponse>, Status> {
        let (context, message) = split(request)?;
        let body = serde_json::json!({ "session": hex::encode(&message.session) }).to_string();
        let call = CoreCall::new(Operation::Write, "sys/sessions/close".to_owned()).with_body(body);
        self.call(context, call).await?;
        Ok(Response::new(SessionCloseResponse {}))
    }
}

#[derive(Deserialize)]
struct Opened {
    session: String,
    ttl_ms: u64,
}
