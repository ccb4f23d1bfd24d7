//! `sys/pause` and `sys/resume`.

use conclave_kernel::endpoint::{Context, Endpoint, post};
use conclave_kernel::pause::{FEATURE_LEVEL, Pause};
use conclave_kernel::{Error, Response};
use conclave_mount::effects::CHANGES;

pub(crate) fn routes() -> Vec<Endpoint> {
    vec![
        post("sys/pause", "Stop revocations, rotations and scheduled backups.", pause)
            .does(CHANGES)
            .removes()
            .cluster_action()
            .sudo(),
        post("sys/resume", "Resume revocations, rotations and scheduled backups.", resume)
            .does(CHANGES)
            .controls()
            .cluster_action()
            .sudo(),
    ]
}

async fn pause(cx: &mut Context<'_>) -> Result<Response, Error> {
    let state = Pause::at(cx.tx)?;
    if !state.is_paused() {
        cx.kernel.require_feature_level(FEATURE_LEVEL, "pausing")?;
    }
    store(cx, state.paused(cx.kernel.wall_ms())).await
}

async fn resume(cx: &mut Context<'_>) -> Result<Response, Error> {
    store(cx, Pause::at(cx.tx)?.resumed()).await
}

async fn store(cx: &mut Context<'_>, state: Pause) -> Result<Response, Error> {
    let view = cx.tx.view().clone();
    state.store(cx.kernel.barrier.ledger().as_ref(), view.as_ref()).await?;
    Ok(Response::empty())
}
