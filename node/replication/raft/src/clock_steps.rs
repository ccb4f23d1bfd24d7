//! Moves the cluster time to the time on which the wall clocks agree.
//!
//! The leader steps it forward after a restart of all nodes, and while a majority of the clocks is
//! ahead. A far step may come from wrong clocks, so it is made by a log entry that also stores a
//! [`ClockHold`]. No node learns the new time before that entry is committed, so no request or
//! background work, on this leader or a later one, sees the time without the hold.
//!
//! The time goes back only at an operator's request.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_ports::internal::{CLOCK_SPREAD_MS_MAX, ClockHold};
use conclave_proto::v1;
use conclave_store::internal::{STAMP_MS_MAX, in_same_era, newest_stamp, time_of};
use openraft::AsyncRuntime;

use crate::clock_agreement::{self, Agreed, Agreement};
use crate::node::Node;
use crate::propose::encode_checked;
use crate::{ProposeError, Readiness};

/// The interval at which the leader compares the cluster time with the voters' clocks.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The clocks must be ahead in this many consecutive polls, so that a brief error has no effect.
const POLLS_AHEAD_MIN: u32 = 3;
/// An idle leader stamps an empty entry this often, so that a restart does not look like a jump.
const IDLE_STAMP_MS: u64 = 3_600_000;

/// Establishes the cluster time, and then keeps it up with the wall clocks until the node stops.
pub(crate) async fn run<R: AsyncRuntime>(node: Arc<Node<R>>) {
    let mut agreement = Agreement::default();
    while !node.flags.stopping() && node.time.now().is_none() {
        match agreement.poll(&node).await {
            Some(Agreed::Known(stamp)) => node.time.observe(stamp),
            Some(Agreed::WallClocks(wall_ms)) => step(&node, wall_ms).await,
            None => {}
        }
        node.pause(node.config.heartbeat / 4).await;
    }
    let mut polls_ahead = 0;
    while !node.flags.stopping() {
        node.pause(POLL_INTERVAL).await;
        let Some(wall_ms) = wall_ms_if_ahead(&node).await else {
            polls_ahead = 0;
            stamp_if_idle(&node).await;
            continue;
        };
        polls_ahead += 1;
        if polls_ahead >= POLLS_AHEAD_MIN {
            tracing::warn!(wall_ms, "the cluster time catches up with the voters' clocks");
            step(&node, wall_ms).await;
            polls_ahead = 0;
        }
    }
}

/// Checks that a majority of the voters' clocks agrees that it is `time_ms`.
pub(crate) async fn require_agreement<R: AsyncRuntime>(
    node: &Node<R>,
    time_ms: u64,
) -> Result<(), ProposeError> {
    match clock_agreement::wall_ms(node).await {
        Some(wall_ms) if wall_ms.abs_diff(time_ms) <= CLOCK_SPREAD_MS_MAX => Ok(()),
        _ => Err(ProposeError::Invalid(
            "no majority of the voters' clocks agrees with the leader's; synchronize the clocks"
                .to_owned(),
        )),
    }
}

async fn wall_ms_if_ahead<R: AsyncRuntime>(node: &Node<R>) -> Option<u64> {
    if node.flags.stopping() || !node.is_leader() {
        return None;
    }
    let wall_ms = clock_agreement::wall_ms(node).await?;
    (wall_ms > time_of(node.time.now()?) + CLOCK_SPREAD_MS_MAX).then_some(wall_ms)
}

/// Steps the cluster time forward to `wall_ms`. If that fails, a later poll tries again.
async fn step<R: AsyncRuntime>(node: &Node<R>, wall_ms: u64) {
    // The last timestamp and the hold are current only once an entry of this term is applied.
    let is_current = node.state.applied_id().is_some_and(|id| id.term == node.vote_saved.get());
    if !is_current || wall_ms > STAMP_MS_MAX {
        return;
    }
    let (began, key) = (node.ports.clock.monotonic(), ClockHold::KEY.map(Bytes::from_static));
    let Ok(stored) = node.state.view().get_at(&key, true) else { return };
    let stored = stored.and_then(|row| ClockHold::decode(&row.value));
    let from = node.time.now().unwrap_or_else(|| newest_stamp(&node.state));
    let to = in_same_era(from, wall_ms).max(from);
    if let Some(hold) = ClockHold::after_step(stored, time_of(from), wall_ms) {
        let key = Some(v1::Key { segments: key.to_vec(), flat: true });
        if !append(node, to, vec![v1::Write { key, value: Some(hold.encode().into()) }]).await {
            return;
        }
    }
    let elapsed = node.ports.clock.monotonic().saturating_sub(began);
    node.time.observe(to.saturating_add(u64::try_from(elapsed.as_millis()).unwrap_or(0)));
}

async fn stamp_if_idle<R: AsyncRuntime>(node: &Node<R>) {
    let (Some(now), last) = (node.time.now(), newest_stamp(&node.state)) else { return };
    let is_idle = last > 0 && now.saturating_sub(last) >= IDLE_STAMP_MS;
    if is_idle && node.is_leader() && node.flags.readiness() != Readiness::Full {
        append(node, now, Vec::new()).await;
    }
}

/// Appends an entry, even on a sealed leader. Returns whether it is known to be applied.
async fn append<R: AsyncRuntime>(node: &Node<R>, stamp: u64, writes: Vec<v1::Write>) -> bool {
    let command = v1::Command { writes, stamped_ms: stamp, ..v1::Command::default() };
    let Ok(command) = encode_checked(command) else { return false };
    let proposal = node.proposals.propose(command);
    matches!(node.ports.within(node.quorum_age_max(), proposal).await, Ok(Ok(_)))
}
