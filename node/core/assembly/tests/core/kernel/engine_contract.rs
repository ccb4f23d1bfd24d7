//! The kernel's guarantees to an engine that is built from a route table.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use conclave_core::testing::{Bench, assert_invalid, code};
use conclave_kernel::testing::finish;
use conclave_kernel::{Error, ErrorCode, Operation};
use conclave_mount::{Context, Json, Router, get, post};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

thread_local! {
    /// The engine's effects outside storage. A test and its core share one thread.
    static CALLS: RefCell<Vec<String>> = RefCell::default();
    static IS_DOWN: Cell<bool> = Cell::default();
    /// Its reference count shows how many values are cached.
    static CACHED: RefCell<Option<Arc<()>>> = RefCell::default();
}

fn note(call: impl Into<String>) {
    CALLS.with_borrow_mut(|calls| calls.push(call.into()));
}

#[derive(Deserialize, Serialize, JsonSchema, prost::Message)]
struct Text {
    /// Any text.
    #[prost(string, tag = "1")]
    text: String,
}

async fn set(mut cx: Context<'_>, body: Text) -> Result<(), Error> {
    cx.once((), async {
        note("external read");
        Ok(())
    })
    .await?;
    cx.load::<Text>("key")?;
    cx.store("key", &body)
}

async fn sign(mut cx: Context<'_>) -> Result<Json<Text>, Error> {
    note("sign");
    let parse = |key: Text| {
        note("parse");
        Ok(key.text)
    };
    let Some(key) = cx.cached("key", parse)? else {
        cx.store("key", &Text { text: "upserted".into() })?;
        return Ok(Json(Text { text: "upserted".into() }));
    };
    Ok(Json(Text { text: key.to_string() }))
}

async fn hold(mut cx: Context<'_>) -> Result<(), Error> {
    cx.cached("key", |_: Text| Ok(CACHED.with_borrow(Clone::clone))).map(drop)
}

async fn spend(mut cx: Context<'_>) -> Result<(), Error> {
    cx.store("key", &Text { text: "spent".into() })?;
    cx.commit_on_error();
    Err(Error::invalid("refused"))
}

async fn rotate(mut cx: Context<'_>, body: Text) -> Result<(), Error> {
    cx.store("pending", &body)?;
    cx.effect("apply/db")
}

async fn apply(mut cx: Context<'_>) -> Result<(), Error> {
    let pending: Text = cx.load("pending")?.expect("the intent was committed first");
    note(format!("set {} on {}", pending.text, cx.param("name")));
    if IS_DOWN.get() {
        return Err(Error::new(ErrorCode::Unavailable, "db is down"));
    }
    cx.store("key", &pending)?;
    cx.schedule("apply/db", Duration::from_secs(3600))
}

fn bench() -> Bench {
    let routes = [
        post("key", "Set the key.", set).creates("key"),
        get("key", "Read the key.", sign),
        post("sign", "Sign.", sign).read_only(),
        get("hold", "Cache a value.", hold),
        post("spend", "Fail and commit.", spend),
        post("rotate", "Rotate.", rotate),
    ];
    let engine = Router::secrets("both").serving(routes).job("apply/:name", apply);
    let bench =
        Bench::new().with_engine(Arc::new(engine)).with_engine(Arc::new(Router::auth("both")));
    bench.write("sys/mounts/e", &json!({"type": "both"})).unwrap();
    bench.write("sys/auth/e", &json!({"type": "both"})).unwrap();
    bench
}

fn signed(bench: &Bench) -> Value {
    bench.write("e/sign", &json!({})).unwrap()["text"].clone()
}

#[test]
fn a_read_only_post_runs_once_on_a_cached_key_and_may_still_write() {
    let bench = bench();
    assert_eq!(signed(&bench), "upserted");
    CALLS.take();
    let revision = bench.ledger.revision();
    assert_eq!([signed(&bench), signed(&bench)], ["upserted", "upserted"]);
    assert_eq!(CALLS.take(), ["sign", "parse", "sign"]);
    assert_eq!(bench.ledger.revision(), revision);
    bench.write("e/key", &json!({"text": 2})).unwrap();
    assert_eq!(signed(&bench), "2");
}

#[test]
fn trimming_the_cache_reaches_every_mount_in_steps_of_bounded_cost() {
    let alive = Arc::new(());
    CACHED.set(Some(alive.clone()));
    let bench = bench();
    for number in 0..300 {
        bench.write(&format!("sys/mounts/{number}"), &json!({"type": "both"})).unwrap();
        bench.write(&format!("{number}/key"), &json!({"text": "a"})).unwrap();
        bench.get(&format!("{number}/hold")).unwrap();
        bench.delete(&format!("sys/mounts/{number}")).unwrap();
    }
    CACHED.take();
    for expected in [172, 44, 0] {
        bench.wait_ms(1000);
        bench.core.trim_engine_cache();
        assert_eq!(Arc::strong_count(&alive) - 1, expected);
    }
}

#[test]
fn an_external_read_is_not_repeated_after_a_lost_race() {
    let bench = bench();
    let (peer, spend) = (bench.core.clone(), bench.request(Operation::Write, "e/spend", b"{}"));
    let mut spend = Some(spend);
    bench.before_commit(move || {
        if let Some(spend) = spend.take() {
            assert_invalid(finish(peer.execute(&spend)));
        }
    });
    bench.write("e/key", &json!({"text": "mine"})).unwrap();
    assert_eq!(CALLS.take(), ["external read"]);
    assert_eq!(signed(&bench), "mine");
}

#[test]
fn writes_can_be_committed_with_an_error() {
    let bench = bench();
    assert_invalid(bench.write("e/spend", &json!({})));
    assert_eq!(signed(&bench), "spent");
}

#[test]
fn an_effect_runs_before_the_response_and_a_job_at_its_time() {
    let bench = bench();
    let (body, session) = (json!({"text": "new"}), bench.open_session());
    let request = bench.session_request(Operation::Write, "e/rotate", &body, &session, 1);
    bench.send(&request).unwrap();
    assert_eq!(code(bench.send(&request)), ErrorCode::Conflict, "a retry is not executed");
    bench.tend_after(3599);
    assert_eq!(CALLS.take(), ["set new on db"]);
    bench.tend_after(2);
    assert_eq!(CALLS.take(), ["set new on db"]);
    assert_eq!(signed(&bench), "new");
    bench.delete("sys/mounts/e").unwrap();
    CALLS.take();
    bench.tend_after(3601);
    assert_eq!(CALLS.take(), [""; 0], "a disabled mount's job is dropped");
}

#[test]
fn a_failed_effect_is_retried() {
    let bench = bench();
    IS_DOWN.set(true);
    assert_eq!(bench.write("e/rotate", &json!({"text": "new"})).unwrap_err().message, "db is down");
    IS_DOWN.set(false);
    bench.tend_after(2);
    assert_eq!(CALLS.take().len(), 2);
    assert_eq!(signed(&bench), "new");
}

#[test]
fn the_next_leader_finishes_an_effect_whose_intent_was_committed() {
    let mut bench = bench();
    bench.lose_next_reply();
    assert_eq!(code(bench.write("e/rotate", &json!({"text": "new"}))), ErrorCode::OutcomeUnknown);
    assert_eq!(CALLS.take(), [""; 0]);
    bench.fail_over();
    bench.tend_after(21);
    assert_eq!(CALLS.take(), ["set new on db"]);
    assert_eq!(signed(&bench), "new");
}

#[test]
fn statuses_and_openapi_follow_from_the_table() {
    let bench = bench();
    let call = |path| code(bench.delete(path));
    assert_eq!(call("e/key"), ErrorCode::UnsupportedOperation);
    assert_eq!(call("e/other"), ErrorCode::NotFound);
    let document = bench.read("sys/internal/specs/openapi").unwrap();
    let request = &document["components"]["schemas"]["WriteEKeyRequest"];
    assert_eq!(
        request["properties"]["text"],
        json!({"type": "string", "description": "Any text."})
    );
    assert_eq!(request["required"], json!(["text"]));
    let response = &document["paths"]["/e/key"]["get"]["responses"]["200"]["content"];
    assert_eq!(response["application/json"]["schema"]["properties"]["text"]["type"], "string");
}
