//! The reads in the stored response of a retried transaction.
//!
//! That response is a copy of the values. It is returned only while the originals are stored, and
//! each value then counts as read again.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::value::RawValue;

use super::Runner;
use super::body::{self, Results, Step, StepResult};
use crate::call::Call;
use crate::canonical::CanonicalPath;
use crate::login::SecondFactor;
use crate::mounts::MountStorage;
use crate::quotas::Quotas;
use crate::{Error, ErrorCode, Kernel, Response, authorization};

/// Checks the `stored` response of any request. `fresh` is the data of the retry's own run, whose
/// writes were discarded.
pub(crate) async fn check_replay(
    kernel: &Kernel,
    quotas: &Quotas,
    second_factor: SecondFactor,
    call: &Call<'_>,
    stored: Response,
    fresh: Option<Bytes>,
) -> Result<Response, Error> {
    let path = call.location.path.as_str();
    let Some(data) = stored.data.as_ref().filter(|_| path == "sys/txn") else { return Ok(stored) };
    let (steps, dry_run) = body::parse(&call.system_request(path))?;
    let repeated = fresh.as_deref().map(results).transpose()?.unwrap_or_default();
    let tx = &mut kernel.transaction();
    kernel.enter(tx, call.location.namespace.id()?)?;
    let mut runner = Runner { quotas, second_factor, kernel, call, tx, dry_run, read_bytes: 0 };
    let is_read = |step: &Step| step.operation().is_ok_and(|operation| operation.reads());
    for (index, (step, result)) in steps.iter().zip(results(data)?).enumerate() {
        let Some(data) = &result.data else { continue };
        // The retry's own run has found and recorded this value.
        let was_read = repeated
            .get(index)
            .and_then(|it| it.data.as_ref())
            .is_some_and(|it| it.get() == data.get());
        if was_read || runner.reread(index, step, result.version, data).await? {
            continue;
        }
        if fresh.is_some() && (dry_run || steps.iter().all(is_read)) {
            return Ok(Response { data: fresh, ..stored });
        }
        return Err(Error::new(
            ErrorCode::Conflict,
            "this request already succeeded, but a value that it read is no longer stored; read \
             the current state",
        ));
    }
    Ok(stored)
}

impl Runner<'_> {
    /// Whether the value of an earlier read is still stored. If so, audits and records the read.
    async fn reread(
        &mut self,
        index: usize,
        step: &Step,
        version: Option<u64>,
        data: &RawValue,
    ) -> Result<bool, Error> {
        let (kernel, outer) = (self.kernel, self.call);
        let secret = self.locate(&step.path)?;
        let storage = &mut MountStorage::new(self.tx, &secret.mount);
        let Some(data) = secret.engine.reread(secret.name, version, data, storage)? else {
            return Ok(false);
        };
        let response = Response { data: Some(data), ..Response::empty() };
        let request = Arc::new(self.request(index, step, &secret)?);
        let path = CanonicalPath::new(&request.path, request.operation)?;
        let (location, target, permit) =
            authorization::decide(kernel, &request, &path, &[], outer.now_ms, self.tx)?;
        let call = Call { request: &request, location: &location, permit: &permit, ..*outer };
        call.observe(kernel, &target, &response, &[], self.tx)?;
        let (audit, _) = outer.audit.operation(index, &request);
        audit.request(&location, &target, &permit, self.tx).await?;
        outer.audit.defer(index, request.clone(), audit.leave_open(), Ok(response));
        Ok(true)
    }
}

fn results(data: &[u8]) -> Result<Vec<StepResult>, Error> {
    let parsed = serde_json::from_slice(data).map(|Results { results, .. }| results);
    parsed.map_err(|_| Error::internal("a transaction's response cannot be read"))
}
