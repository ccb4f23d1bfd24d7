//! Lists and dismisses the calls to plugins whose outcome is unknown.

use std::collections::BTreeSet;

use conclave_barrier::Transaction;
use conclave_barrier::ledger::LedgerError;
use conclave_kernel::call_journal::UnknownCall;
use conclave_kernel::endpoint::Context;
use conclave_kernel::{Error, Kernel, Response, errors, transaction};
use conclave_mount::fields::StringList;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use super::scope::Scope;

/// `sys/leases/unknown`.
pub(super) async fn list(cx: &mut Context<'_>) -> Result<Response, Error> {
    let scope = Scope::requested(cx)?;
    let (unknown, mut tx) = find(cx.kernel, &scope)?;
    let (wall, mut calls) = (cx.kernel.wall_time(cx.call.now_ms), Vec::new());
    transaction::read_each(&cx.kernel.barrier, &mut tx, &unknown, |tx, call| {
        let Some(record) = call.load(tx)? else { return Ok(()) };
        calls.push(json!({
            "id": call.id,
            "namespace": scope.path_of(call.namespace),
            "mount": record.mount,
            "operation": record.operation,
            "path": record.path,
            "start_time": wall.format(record.started_ms),
        }));
        Ok(())
    })
    .await?;
    Response::json(&json!({"calls": calls}))
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct Dismissal {
    /// The IDs of the calls, from `sys/leases/unknown`.
    ids: Option<StringList>,
}

/// `sys/leases/dismiss`. It dismisses all of the calls, or none.
pub(super) async fn dismiss(cx: &mut Context<'_>, body: Dismissal) -> Result<Response, Error> {
    let mut ids: BTreeSet<_> = body.ids.into_iter().flat_map(|ids| ids.0).collect();
    if !(1..=DISMISSALS_MAX).contains(&ids.len()) {
        return Err(Error::invalid(format!("'ids' must list 1 to {DISMISSALS_MAX} calls")));
    }
    let scope = Scope::own(cx)?;
    for call in find(cx.kernel, &scope)?.0 {
        if ids.remove(&call.id) {
            call.dismiss(cx.tx)?;
        }
    }
    match ids.len() {
        0 => Ok(Response::empty()),
        count => Err(Error::invalid(format!(
            "this namespace has no call with an unknown outcome for {count} of the 'ids', so none \
             was dismissed"
        ))),
    }
}

fn find(kernel: &Kernel, scope: &Scope<'_>) -> Result<(Vec<UnknownCall>, Transaction), Error> {
    if kernel.barrier.ledger().follows() {
        return Err(errors::from_ledger(LedgerError::NotLeader));
    }
    let (mut calls, tx) = kernel.call_journal.unknown()?;
    calls.retain(|call| scope.contains(call.namespace));
    Ok((calls, tx))
}

const DISMISSALS_MAX: usize = 1000;
