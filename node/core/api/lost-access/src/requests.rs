//! Reads and changes objects through their routes.

use bytes::Bytes;
use conclave_barrier::Transaction;
use conclave_kernel::transaction::aside;
use conclave_kernel::{Error, ErrorCode, Operation, Response, errors};
use conclave_lost_writes::AreaContext;
use conclave_mount::{Route, RouteTable};
use serde_json::Value;

/// Opens a transaction for trial requests, which is never committed. It does not see the hook's own
/// writes.
pub(crate) fn scratch(cx: &mut AreaContext<'_>) -> Transaction {
    aside(&cx.kernel.barrier, cx.tx)
}

/// Sends a request in `tx`. Returns `None` if the handler refuses it.
pub(crate) async fn try_in(
    cx: &mut AreaContext<'_>,
    tx: &mut Transaction,
    operation: Operation,
    path: &str,
    body: &Value,
) -> Result<Option<Response>, Error> {
    use ErrorCode::{InvalidRequest, NotFound, UnsupportedOperation};
    match cx.pipeline.act_on(cx.trashed, tx, operation, path, encode(body), cx.now_ms).await {
        Err(Error { code: InvalidRequest | NotFound | UnsupportedOperation, .. }) => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// Sends a request as a part of the repair. Returns `false`, without writing, if it is refused.
pub(crate) async fn send(
    cx: &mut AreaContext<'_>,
    operation: Operation,
    path: &str,
    body: &Value,
) -> Result<bool, Error> {
    let trial = &mut scratch(cx);
    if try_in(cx, trial, operation, path, body).await?.is_none() {
        return Ok(false);
    }
    cx.pipeline
        .act_on(cx.trashed, cx.tx, operation, path, encode(body), cx.now_ms)
        .await
        .map(|_| true)
}

pub(crate) async fn delete(cx: &mut AreaContext<'_>, path: &str) -> Result<bool, Error> {
    send(cx, Operation::Delete, path, &Value::Null).await
}

/// Reads an object's settings through its route in `tx`. Returns `null` if it does not exist.
pub(crate) async fn read(
    cx: &mut AreaContext<'_>,
    tx: &mut Transaction,
    path: &str,
) -> Result<Value, Error> {
    let response = try_in(cx, tx, Operation::Read, path, &Value::Null).await?;
    let Some(data) = response.and_then(|it| it.data) else { return Ok(Value::Null) };
    serde_json::from_slice(&data).map_err(|_| Error::internal("an object's settings are not JSON"))
}

/// Reads the settings that the object at `path` would have if the lost row had this value. Returns
/// `null` if there is no value.
pub(crate) async fn read_as(
    cx: &mut AreaContext<'_>,
    path: &str,
    value: Option<Bytes>,
) -> Result<Value, Error> {
    let Some(value) = value else { return Ok(Value::Null) };
    let tx = &mut scratch(cx);
    tx.put(cx.row, value).map_err(errors::from_barrier)?;
    read(cx, tx, path).await
}

/// Finds the route that writes `name`, which is relative to the repair's mount if it has one.
pub(crate) fn write_route(cx: &AreaContext<'_>, name: &str) -> Option<Route> {
    let Some(mount) = cx.mount else {
        return cx.kernel.routes.find_route(Operation::Write, name).map(|it| it.route);
    };
    let routes = cx.kernel.engines.of(mount).ok()?.routes(&mount.options);
    routes.find_route(Operation::Write, name).copied()
}

fn encode(body: &Value) -> Bytes {
    if body.is_null() { Bytes::new() } else { body.to_string().into() }
}
