//! Mounts that change all the time do not starve writes to other mounts.

use std::sync::{Arc, Mutex};

use conclave_core::testing::Bench;
use conclave_kernel::testing::finish;
use conclave_kernel::{Error, Operation};
use conclave_mount::{Context, Router, post};
use futures::FutureExt;
use futures::future::BoxFuture;
use serde_json::json;

/// The mount change that had to wait.
type Delayed = Arc<Mutex<Option<BoxFuture<'static, ()>>>>;

/// Has the same node enable a mount before each commit but the first `skipped`, until one waits.
fn keep_mounting(bench: &Bench, skipped: usize) -> Delayed {
    let enable = |number| {
        let path = format!("sys/mounts/m{number}");
        bench.json_request(Operation::Write, &path, &json!({"type": "kv"}))
    };
    let mut requests = Vec::from_iter((0..32).map(enable)).into_iter();
    let (core, delayed, mut commits) = (bench.core.clone(), Delayed::default(), 0);
    let waiting = delayed.clone();
    bench.before_commit(move || {
        let mut waiting = waiting.lock().unwrap();
        commits += 1;
        if commits > skipped && waiting.is_none() {
            let (core, request) = (core.clone(), requests.next().unwrap());
            let mut change = async move { drop(core.execute(&request).await.unwrap()) }.boxed();
            if change.as_mut().now_or_never().is_none() {
                *waiting = Some(change);
            }
        }
    });
    delayed
}

fn finish_delayed(bench: &Bench, delayed: &Delayed) {
    bench.clear_before_commit();
    finish(delayed.lock().unwrap().take().expect("a mount change has waited"));
}

#[test]
fn a_write_that_keeps_losing_delays_mount_changes() {
    let bench = Bench::new();
    let delayed = keep_mounting(&bench, 0);
    assert_eq!(bench.write("secret/data/app", &json!({"data": {}})).unwrap()["version"], 1);
    finish_delayed(&bench, &delayed);
}

#[test]
fn a_job_that_keeps_losing_delays_mount_changes() {
    async fn rotate(mut cx: Context<'_>) -> Result<(), Error> {
        cx.effect("rotate")
    }
    async fn report(mut cx: Context<'_>) -> Result<(), Error> {
        cx.set_reply(&"rotated")
    }
    let routes = [post("rotate", "Rotate.", rotate)];
    let engine = Router::secrets("e").serving(routes).job("rotate", report);
    let bench = Bench::new().with_engine(Arc::new(engine));
    bench.write("sys/mounts/e", &json!({"type": "e"})).unwrap();
    let delayed = keep_mounting(&bench, 1);
    assert_eq!(bench.write("e/rotate", &json!({})).unwrap(), "rotated");
    finish_delayed(&bench, &delayed);
}
