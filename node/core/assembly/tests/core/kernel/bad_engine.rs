//! How the kernel contains an engine that breaks its contract.

use std::sync::Arc;

use bytes::Bytes;
use conclave_core::testing::{Bench, assert_invalid, code};
use conclave_kernel::testing::finish;
use conclave_kernel::{ErrorCode, Operation};
use conclave_mount::{
    Access, Context, Engine, EngineError, MountOptions, Request as MountRequest,
    Response as MountResponse, Route, Router, Storage, get, post,
};
use futures::future::BoxFuture;
use serde_json::json;

/// Writes a row on every request. Write requests and sweeps then fail.
struct WritesAndFails;

impl Engine for WritesAndFails {
    fn kind(&self) -> &'static str {
        "kv"
    }

    fn routes(&self, _: &MountOptions) -> &'static [Route] {
        &[]
    }

    fn access(&self, _: &MountOptions, operation: Operation, _: &str) -> Access {
        if operation == Operation::Write { Access::Write } else { Access::Read }
    }

    fn sweep(&self, _: u64, _: &mut dyn Storage) -> Result<(), EngineError> {
        Err(EngineError::invalid("no"))
    }

    fn handle<'a>(
        &'a self,
        request: &'a MountRequest,
        storage: &'a mut dyn Storage,
    ) -> BoxFuture<'a, Result<MountResponse, EngineError>> {
        Box::pin(async move {
            storage.put("names/half", Bytes::from_static(b"half"))?;
            match request.operation {
                Operation::Write => Err(EngineError::invalid("no")),
                _ => Ok(MountResponse::empty()),
            }
        })
    }
}

#[test]
fn writes_before_an_error_are_not_committed() {
    let bench = Bench::new();
    let core = bench.core_with(Arc::new(WritesAndFails));
    let session = bench.open_session();
    let plain = bench.request(Operation::Write, "secret/data/half", b"{}");
    let tagged =
        bench.session_request(Operation::Write, "secret/data/half", &json!({}), &session, 1);
    for request in [plain, tagged] {
        assert_invalid(finish(core.execute(&request)));
        let names = bench.list("secret/metadata");
        assert_eq!(code(names), ErrorCode::NotFound);
    }
}

#[test]
fn a_read_that_writes_is_an_internal_error() {
    let bench = Bench::new();
    let core = bench.core_with(Arc::new(WritesAndFails));
    let request = bench.request(Operation::Read, "secret/data/half", b"");
    let error = finish(core.execute(&request)).unwrap_err();
    assert_eq!(error.code, ErrorCode::Internal);
    assert_eq!(error.internal, None, "the detail is only logged");
    assert_eq!(code(bench.list("secret/metadata")), ErrorCode::NotFound);
}

#[test]
fn a_failing_sweep_does_not_block_other_mounts() {
    let bench = Bench::new();
    bench.write("sys/namespaces/a", &json!({})).unwrap();
    for namespace in ["", "a/"] {
        bench.write(&format!("{namespace}sys/mounts/z"), &json!({"type": "kv"})).unwrap();
        bench.write(&format!("{namespace}z/name"), &json!({"x": 1})).unwrap();
        let version_2 = json!({"options": {"version": "2"}});
        bench.write(&format!("{namespace}sys/mounts/z/tune"), &version_2).unwrap();
    }
    let core = bench.core_with(Arc::new(WritesAndFails));
    assert_invalid(finish(core.maintain()));
    // Both upgrades are complete: a mount that is still upgrading would refuse the read. This
    // engine's upgrade migrates no data.
    for path in ["z/data/name", "a/z/data/name"] {
        assert_eq!(code(bench.read(path)), ErrorCode::NotFound, "{path}");
    }
}

#[test]
fn a_panic_fails_only_its_request() {
    async fn write(mut cx: Context<'_>) -> Result<(), EngineError> {
        cx.storage().put("row", Bytes::from_static(b"half"))?;
        panic!("on purpose")
    }
    async fn check(mut cx: Context<'_>) -> Result<(), EngineError> {
        assert!(cx.storage().get("row")?.is_none());
        Ok(())
    }
    let routes = [post("row", "Panics.", write), get("row", "Checks the row.", check)];
    let bench = Bench::new().with_engine(Arc::new(Router::secrets("faulty").serving(routes)));
    bench.write("sys/mounts/faulty", &json!({"type": "faulty"})).unwrap();
    // The second write needs the path's lock, which the first held.
    for _ in 0..2 {
        assert_eq!(code(bench.write("faulty/row", &json!({}))), ErrorCode::Internal);
    }
    bench.call(Operation::Read, "faulty/row", &json!({})).unwrap();
}
