//! The retry loop that every call goes through.

use std::future::{pending, ready};
use std::time::Duration;

use tonic::{Response, Status};

use super::{CallError, Client};
use crate::channel::Channel;
use crate::cluster::{Choice, Route};
use crate::connect::{Kind, NotSent};
use crate::consistency::ServedState;
use crate::liveness::SILENCE_MAX;
use crate::retry::{Failure, Progress, Verdict};
use crate::runtime;

impl Client {
    /// Retries a request until it succeeds, fails permanently, runs out of time or cannot be
    /// retried safely.
    pub(super) fn run_attempts<T, F, A>(
        &self,
        route: &Route,
        progress: &mut Progress,
        attempt: F,
    ) -> impl Future<Output = Result<T, CallError>>
    where
        F: Fn(Channel) -> A,
        A: Future<Output = Result<Response<T>, Status>>,
    {
        self.run_attempts_with(route, progress, attempt, || ready(false))
    }

    /// Like [`Self::run_attempts`]. It also gives up a stalled attempt if `caller_retries`.
    pub(super) async fn run_attempts_with<T, F, A, R: Future<Output = bool>>(
        &self,
        route: &Route,
        progress: &mut Progress,
        attempt: F,
        caller_retries: impl Fn() -> R,
    ) -> Result<T, CallError>
    where
        F: Fn(Channel) -> A,
        A: Future<Output = Result<Response<T>, Status>>,
    {
        let cluster = &self.shared.cluster;
        let (mut connect_timeouts, mut tried) = (0, Vec::new());
        loop {
            let now = runtime::now();
            let mut choice = cluster.choose(route, &tried, now).map_err(CallError::Failed)?;
            let limit = self.shared.timeouts.attempt.min(progress.time_left(now));
            // A connection must time out before its attempt, to prove that nothing was sent.
            let budget_max = limit - limit / 10;
            let budget = self.connect_budget(route, connect_timeouts).min(budget_max);
            choice.channel.budget.set(budget);
            choice.channel.rest.allows_older_epoch = matches!(route, Route::Node(_));
            let used_grpc = !choice.channel.uses_http();
            let timeout = (!progress.can_retry()).then(|| progress.time_left(now) + TIMEOUT_MARGIN);
            choice.channel.begin_attempt(timeout);
            let (outcome, state) = tokio::select! {
                biased;
                done = ServedState::of(attempt(choice.channel.clone())) => (Ok(done.0), done.1),
                failure = self.give_up(&choice, limit, progress, &caller_retries) => {
                    (Err(failure), ServedState::default())
                }
            };
            if state.is_cut_off && cluster.avoid(&choice.address, route, &mut tried, progress).await
            {
                continue;
            }
            state.accept();
            let failure = match outcome {
                Ok(Ok(response)) => {
                    cluster.succeeded(&choice.address);
                    return Ok(response.into_inner());
                }
                // The channel has switched to HTTP/1.1, so this happens once and is not counted.
                Ok(Err(status))
                    if used_grpc
                        && NotSent::kind_of(&status) == Some(Kind::NoGrpc)
                        && choice.channel.uses_http() =>
                {
                    continue;
                }
                Ok(Err(status)) => Failure::from(status),
                Err(failure) => failure,
            };
            let (began, mut now) = (now, runtime::now());
            cluster.failed(&choice.address, &failure, now);
            if !tried.contains(&choice.address) {
                tried.push(choice.address);
            }
            if matches!(failure, Failure::NotSent { .. }) && now - began >= budget {
                connect_timeouts += 1;
                if budget == budget_max {
                    // The rest of the attempt's time is too short for another connection.
                    now = now.max(began + limit);
                }
            }
            match progress.after(&failure, cluster.node_count(), now) {
                Verdict::Again(pause) => runtime::sleep(pause).await,
                Verdict::NewSession => return Err(CallError::SessionUnknown),
                Verdict::Stop(error) => return Err(CallError::Failed(error)),
            }
        }
    }

    /// Completes when an attempt is no longer worth waiting for. If it can be retried, that is when
    /// its node stalls or after `limit`. Otherwise it is at the call's deadline.
    async fn give_up<R: Future<Output = bool>>(
        &self,
        choice: &Choice,
        limit: Duration,
        progress: &Progress,
        caller_retries: impl Fn() -> R,
    ) -> Failure {
        let time_left = progress.time_left(runtime::now());
        let early = async {
            let stalled = runtime::within(limit, choice.channel.stalled()).await;
            let failure = Failure::timed_out(stalled.map_or(limit, |()| SILENCE_MAX));
            if progress.can_retry() {
                return failure;
            }
            // Other calls avoid the node meanwhile.
            self.shared.cluster.failed(&choice.address, &failure, runtime::now());
            if progress.has_attempts_left() && caller_retries().await {
                failure
            } else {
                pending().await
            }
        };
        runtime::within(time_left, early).await.unwrap_or_else(|| Failure::timed_out(time_left))
    }

    /// The time for a connection. It is short at first, to fail over quickly, and grows each time
    /// that all nodes have exceeded it, for slow name servers, machines and links.
    fn connect_budget(&self, route: &Route, timeouts: usize) -> Duration {
        let rounds = match route {
            _ if timeouts == 0 => 0,
            Route::Node(_) => timeouts,
            Route::Leader | Route::Any => timeouts / self.shared.cluster.node_count().max(1),
        };
        let factor = CONNECT_GROWTH.saturating_pow(rounds.try_into().unwrap_or(u32::MAX));
        self.shared.timeouts.connect.saturating_mul(factor)
    }
}

const CONNECT_GROWTH: u32 = 4;
/// Lets our own timeout expire before gRPC's, whose error says less.
const TIMEOUT_MARGIN: Duration = Duration::from_millis(100);
