//! `sys/access/preflight`: whether requests would be refused, without running them.

use conclave_budget::Charge;
use conclave_kernel::endpoint::Context;
use conclave_kernel::pipeline::preflight::Probe;
use conclave_kernel::{Error, Response};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::reader::Reader;

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// The requests to check.
    requests: Vec<Probe>,
}

pub(crate) async fn serve(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let (memory, mut verdicts) = (Charge::for_report(), Vec::new());
    let mut reader = Reader::for_request(cx, &memory).await?;
    reader.follows_writes = true;
    for probe in &body.requests {
        reader.step().await?;
        verdicts.push(probe.judge(reader.kernel, reader.now_ms));
    }
    Response::json(&json!({"verdicts": verdicts}))
}
