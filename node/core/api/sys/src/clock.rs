//! `sys/clock/confirm` and `sys/clock/set-back`.

use conclave_kernel::Error;
use conclave_kernel::endpoint::{Context, Endpoint};
use conclave_kernel::internal::clock::{self, JUMP_MS_MIN, SetBacks};
use conclave_kernel::internal::{Data, set_time_back, tend_clock, typed};
use conclave_mount::effects::CHANGES;
use conclave_mount::format_time;
use conclave_routes::clock::{CONFIRM, ClockRequest, Confirmed, SET_BACK, SetBack};

pub(crate) fn routes() -> Vec<Endpoint> {
    vec![
        typed(CONFIRM, "Confirm a jump of the cluster time, and erase what has expired.", confirm)
            .does(CHANGES)
            .removes()
            .cluster_action()
            .sudo(),
        typed(SET_BACK, "Set the cluster time back to that of the clocks.", set_back)
            .does(CHANGES)
            .controls()
            .cluster_action()
            .sudo(),
    ]
}

async fn confirm(cx: &mut Context<'_>, body: ClockRequest) -> Result<Data<Confirmed>, Error> {
    let view = cx.tx.view().clone();
    if clock::hold(&*view)?.is_none() {
        return Data::new(&Confirmed { ended_hold: false });
    }
    if !SetBacks::load(&*view)?.pending().is_empty() {
        return Err(Error::invalid("the time is being set back; the hold ends when that is done"));
    }
    let (now_ms, wall_ms) = (cx.call.now_ms, cx.kernel.wall_ms());
    if now_ms > wall_ms + JUMP_MS_MIN && !is_forced(&body) {
        return Err(Error::invalid(format!(
            "the cluster time is {}, but the leader's clock shows {}; run `conclave operator \
             clock set-back`, or erase by the cluster time with -force",
            format_time(now_ms),
            format_time(wall_ms)
        )));
    }
    let ledger = cx.kernel.barrier.ledger();
    clock::store(ledger.as_ref(), &*view, vec![clock::hold_write(None)]).await?;
    Data::new(&Confirmed { ended_hold: true })
}

async fn set_back(cx: &mut Context<'_>, body: ClockRequest) -> Result<Data<SetBack>, Error> {
    let (kernel, time_limit) = (cx.kernel, cx.call.request.time_limit / 2);
    if let Some(hold) = clock::hold(cx.tx.view().as_ref())?
        && hold.trusted_ms > kernel.wall_ms() + JUMP_MS_MIN
        && !is_forced(&body)
    {
        return Err(Error::invalid(format!(
            "the leader's clock shows {}, but the cluster had reached {} before the jump; correct \
             the clock, or revive what expired in between with -force",
            format_time(kernel.wall_ms()),
            format_time(hold.trusted_ms)
        )));
    }
    cx.progress.begin();
    let step = Box::pin(set_time_back(kernel)).await?;
    // The leader's background work repeats this, and logs a failure.
    drop(kernel.ports.within(time_limit, Box::pin(tend_clock(kernel))).await);
    let finished = SetBacks::load(&*kernel.barrier.ledger().view())?.pending().is_empty();
    Data::new(&SetBack { time: format_time(step.to_ms), seconds: step.by_ms / 1000, finished })
}

fn is_forced(body: &ClockRequest) -> bool {
    body.force.as_ref().is_some_and(|flag| flag.0)
}
