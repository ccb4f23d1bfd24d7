//! `Logical`: everything that HTTP can do.

use bytes::Bytes;
use conclave_core as core;
use conclave_proto::ErrorCode;
use conclave_proto::v1::logical_server::Logical;
use conclave_proto::v1::{LogicalRequest, LogicalResponse, Operation};
use tonic::{Request, Response, Status, async_trait};

use super::context::{Ask, open};
use super::{ERROR_DATA_BYTES_MAX, Handlers, status_within};
use crate::error::Refusal;
use crate::routes::is_bare;
use crate::status;

#[async_trait]
impl Logical for Handlers {
    async fn call(
        &self,
        request: Request<LogicalRequest>,
    ) -> Result<Response<LogicalResponse>, Status> {
        let data_bytes_max = error_data_bytes_max(&request).unwrap_or(ERROR_DATA_BYTES_MAX);
        let (context, message) = open(request)?;
        let operation = operation(message.operation())?;
        let helps = message.query.get("help").is_some_and(|value| !value.is_empty());
        let bare = is_bare(&message.path, helps);
        if operation == core::Operation::Read
            && let Some(data) = self.of_the_node(&message.path)
        {
            return Ok(Response::new(LogicalResponse { data: data?, bare, ..Default::default() }));
        }
        let ask = Ask {
            operation,
            path: message.path,
            body: message.body,
            query: message.query.into_iter().collect(),
            request_id: message.request_id,
            read_level: message.read_level,
            takes_wrapped: true,
            kv_mount: String::new(),
        };
        let answered = self.call(context.in_namespace(message.namespace), ask).await;
        let answered = answered.map_err(|refusal| status_within(refusal, data_bytes_max))?;
        let text = raw_text(&answered.response);
        Ok(Response::new(LogicalResponse {
            bare: (bare || text.is_some()) && answered.response.wrap_info.is_none(),
            data: text.or(answered.response.data).unwrap_or_default(),
            warnings: answered.response.warnings,
            request_id: answered.id,
            revision: answered.response.revision,
            auth: answered.response.auth.unwrap_or_default(),
            lease_duration_s: answered.response.lease_duration_s,
            wrap_info: answered.response.wrap_info.unwrap_or_default(),
            lease_id: answered.response.lease_id,
            renewable: answered.response.renewable,
            goes_on: answered.response.goes_on,
        }))
    }
}

impl Handlers {
    /// What the node says of itself at this path, in every state and without a token.
    fn of_the_node(&self, path: &str) -> Option<Result<Bytes, Refusal>> {
        let now_ms = self.caller.ports.clock.wall_ms();
        status::document(path, &self.caller.status(), self.caller.service.pause(), now_ms)
    }
}

/// A successful raw response that is text, as clients get it from HTTP: a JSON object, or else a string.
fn raw_text(response: &core::Response) -> Option<Bytes> {
    let status = response.status.filter(|status| *status < 300);
    let body = core::Raw::decode(status, response.data.as_deref())?.body;
    if body.starts_with(b"{") {
        return Some(body);
    }
    serde_json::to_vec(std::str::from_utf8(&body).ok()?).ok().map(Bytes::from)
}

/// How much of an error's data the client says that it takes.
fn error_data_bytes_max(request: &Request<LogicalRequest>) -> Option<usize> {
    request.metadata().get(ErrorCode::DATA_BYTES_MAX_KEY)?.to_str().ok()?.parse().ok()
}

fn operation(operation: Operation) -> Result<core::Operation, Refusal> {
    match operation {
        Operation::Unspecified => Err(Refusal::invalid("'operation' is required")),
        Operation::Read => Ok(core::Operation::Read),
        Operation::Write => Ok(core::Operation::Write),
        Operation::List => Ok(core::Operation::List),
        Operation::Delete => Ok(core::Operation::Delete),
        Operation::Patch => Ok(core::Operation::Patch),
        Operation::Scan => Ok(core::Operation::Scan),
    }
}
