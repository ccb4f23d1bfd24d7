//! The `Txn` service: a typed API for `sys/txn`.

use bytes::Bytes;
use conclave_proto::v1::txn_server::Txn;
use conclave_proto::v1::{TxnAction, TxnOperation, TxnRequest, TxnResponse, TxnResult};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tonic::{Request, Response, Status, async_trait};

use super::Handlers;
use super::context::{CoreCall, split};
use crate::core::Operation;
use crate::error::ApiError;

#[async_trait]
impl Txn for Handlers {
    async fn commit(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        let (context, message) = split(request)?;
        let operations = message.operations.iter().enumerate().map(Step::new);
        let body =
            Body { operations: operations.collect::<Result<_, _>>()?, dry_run: message.dry_run };
        let body = serde_json::to_vec(&body).expect("strings, numbers and JSON serialize");
        let mut call = CoreCall::new(Operation::Write, "sys/txn".into()).with_body(body);
        call.request_id = message.request_id;
        let reply = self.call(context, call).await?;
        let Results { results } = reply.parse()?;
        let results = results.into_iter().map(|StepResult { version, data }| TxnResult {
            version,
            data: data.map_or_else(Bytes::new, |data| data.get().to_owned().into()),
        });
        Ok(Response::new(TxnResponse {
            results: results.collect(),
            revision: reply.response.revision,
        }))
    }
}

#[derive(Serialize)]
struct Body<'a> {
    operations: Vec<Step<'a>>,
    dry_run: bool,
}

#[derive(Serialize)]
struct Step<'a> {
    op: &'static str,
    path: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cas: Option<u64>,
}

impl<'a> Step<'a> {
    fn new((index, operation): (usize, &'a TxnOperation)) -> Result<Self, ApiError> {
        let invalid = |cause| ApiError::invalid(format!("operations[{index}]: {cause}"));
        let op = match operation.op() {
            TxnAction::Unspecified => return Err(invalid("'op' is required")),
            TxnAction::Read => "read",
            TxnAction::Check => "check",
            TxnAction::Write => "write",
            TxnAction::Patch => "patch",
            TxnAction::Delete => "delete",
        };
        let data = (!operation.data.is_empty()).then(|| serde_json::from_slice(&operation.data));
        let data = data.transpose().map_err(|_| invalid("'data' must be a JSON object"))?;
        Ok(Self { op, path: &operation.path, data, cas: operation.cas })
    }
}

#[derive(Deserialize)]
struct Results {
    results: Vec<StepResult>,
}

#[derive(Deserialize)]
struct StepResult {
    version: Option<u64>,
    data: Option<Box<RawValue>>,
}
