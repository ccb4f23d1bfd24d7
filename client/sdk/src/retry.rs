//! The retry policy: classifies a failed attempt and decides what to do next.
//!
//! **A request that may have been executed is retried only if the retry cannot execute it twice.**

use std::error::Error as _;
use std::time::{Duration, Instant};

use conclave_proto::{ErrorCode, Retry};
use tonic::Status;

use crate::config::RetryLimits;
use crate::connect::{Kind, NotSent};
use crate::error::{Error, ErrorData};

/// Whether a request that may have been executed can be retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Replay {
    /// It is idempotent.
    Free,
    /// It carries a request ID, by which the cluster deduplicates it.
    Tagged,
    /// It is retried only if it was certainly not executed.
    Once,
}

/// How an attempt failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Failure {
    /// A node returned an error.
    Refused { code: ErrorCode, message: String, data: Option<ErrorData> },
    /// The connection failed, so nothing was sent.
    NotSent { message: String },
    /// Nothing was sent, and a retry at this node would fail in the same way.
    Rejected { message: String },
    /// The request may have been sent, but no response arrived.
    Lost { message: String },
}

impl Failure {
    pub(crate) fn timed_out(limit: Duration) -> Self {
        Self::Lost { message: format!("no response within {} ms", limit.as_millis()) }
    }

    /// Whether the node should be avoided for a while.
    pub(crate) fn is_node_failure(&self) -> bool {
        match self {
            Self::NotSent { .. } | Self::Rejected { .. } | Self::Lost { .. } => true,
            Self::Refused { code, .. } => {
                matches!(
                    code,
                    ErrorCode::Sealed | ErrorCode::Quarantined | ErrorCode::NotInitialized
                )
            }
        }
    }

    /// Whether the known leader and members may be out of date.
    pub(crate) fn is_topology_change(&self) -> bool {
        let Self::Refused { code, .. } = self else { return true };
        matches!(code, ErrorCode::NoLeader | ErrorCode::Unavailable) || self.is_node_failure()
    }

    fn message(&self) -> &str {
        match self {
            Self::Refused { message, .. }
            | Self::NotSent { message }
            | Self::Rejected { message }
            | Self::Lost { message } => message,
        }
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        if let Some(code) = ErrorCode::of(&status) {
            let data = status.metadata().get_bin(ErrorCode::DATA_KEY);
            let data = data.and_then(|data| data.to_bytes().ok());
            let data = data.map(|data| ErrorData(data.to_vec().into_boxed_slice()));
            return Self::Refused { code, message: status.message().to_owned(), data };
        }
        let message = describe(&status);
        match NotSent::kind_of(&status) {
            Some(Kind::Permanent) => return Self::Rejected { message },
            Some(Kind::Transient | Kind::NoGrpc) => return Self::NotSent { message },
            None if is_connect_error(&status) => return Self::NotSent { message },
            None => {}
        }
        match foreign_code(status.code()) {
            Some(code) => Self::Refused { code, message, data: None },
            None => Self::Lost { message },
        }
    }
}

/// Maps errors of the gRPC layer itself, which carry no [`ErrorCode`] and execute nothing.
fn foreign_code(code: tonic::Code) -> Option<ErrorCode> {
    match code {
        tonic::Code::Unimplemented => Some(ErrorCode::UnsupportedOperation),
        tonic::Code::InvalidArgument => Some(ErrorCode::InvalidRequest),
        tonic::Code::OutOfRange => Some(ErrorCode::TooLarge),
        tonic::Code::Unauthenticated => Some(ErrorCode::PermissionDenied),
        _ => None,
    }
}

fn is_connect_error(status: &Status) -> bool {
    let mut source = status.source();
    while let Some(error) = source {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        source = error.source();
    }
    false
}

/// The status's message, followed by its root cause unless the message contains that.
fn describe(status: &Status) -> String {
    let mut innermost = None;
    let mut source = status.source();
    while let Some(error) = source {
        innermost = Some(error);
        source = error.source();
    }
    let message = status.message();
    match innermost.map(ToString::to_string) {
        Some(cause) if !message.contains(&cause) => format!("{message}: {cause}"),
        _ => message.to_owned(),
    }
}

/// What to do after a failure.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Retry after this pause.
    Again(Duration),
    /// The session expired before the request could have run. Open another and retry.
    NewSession,
    /// Return this error.
    Stop(Error),
}

/// The retry state of one call.
pub(crate) struct Progress {
    replay: Replay,
    limits: RetryLimits,
    deadline: Instant,
    attempts: u32,
    may_have_run: bool,
    /// Whether the call ends when a node reports that it is cut off from the leader.
    pub(crate) stops_if_cut_off: bool,
    sealed_in_a_row: usize,
    rejected_in_a_row: usize,
    replaced_in_a_row: usize,
    internal_errors: u32,
    new_sessions: u32,
    /// The last error from a node. It is more useful than a later connection failure.
    last_refusal: Option<(ErrorCode, String, Option<ErrorData>)>,
    pause: Backoff,
}

impl Progress {
    pub(crate) fn new(replay: Replay, limits: RetryLimits, deadline: Instant, seed: u64) -> Self {
        Self {
            replay,
            limits,
            deadline,
            attempts: 0,
            may_have_run: false,
            stops_if_cut_off: false,
            sealed_in_a_row: 0,
            rejected_in_a_row: 0,
            replaced_in_a_row: 0,
            internal_errors: 0,
            new_sessions: 0,
            last_refusal: None,
            pause: Backoff::seeded(limits.pause_min, limits.pause_max, seed),
        }
    }

    /// Adopts the deadline of `outer`.
    pub(crate) fn within(self, outer: &Self) -> Self {
        Self { deadline: outer.deadline, ..self }
    }

    pub(crate) fn time_left(&self, now: Instant) -> Duration {
        self.deadline.saturating_duration_since(now)
    }

    /// Whether a node reported a session of this call as unknown.
    pub(crate) fn saw_unknown_session(&self) -> bool {
        self.new_sessions > 0
    }

    /// Whether the limit allows an attempt after the current one.
    pub(crate) fn has_attempts_left(&self) -> bool {
        self.attempts + 1 < self.limits.attempts_max
    }

    /// Whether the current attempt can be retried if its response is lost.
    pub(crate) fn can_retry(&self) -> bool {
        self.replay != Replay::Once && self.has_attempts_left()
    }

    /// Whether any attempt may have been executed.
    pub(crate) fn may_have_run(&self) -> bool {
        self.may_have_run
    }

    /// Decides what to do after a failure. `nodes` is the number of known nodes.
    pub(crate) fn after(&mut self, failure: &Failure, nodes: usize, now: Instant) -> Verdict {
        self.attempts += 1;
        if let Failure::Refused { code, message, data } = failure {
            self.last_refusal = Some((*code, message.clone(), data.clone()));
        }
        let is_rejected = matches!(failure, Failure::Rejected { .. });
        self.rejected_in_a_row = if is_rejected { self.rejected_in_a_row + 1 } else { 0 };
        let is_replaced = matches!(failure, Failure::Refused { data: Some(data), .. } if data.as_bytes() == OLDER_EPOCH);
        self.replaced_in_a_row = if is_replaced { self.replaced_in_a_row + 1 } else { 0 };
        let stop = match failure {
            Failure::Rejected { message } => {
                (self.rejected_in_a_row >= nodes).then(|| self.exhausted(message))
            }
            Failure::NotSent { .. } => None,
            Failure::Lost { message } => self.after_unknown_outcome(message),
            Failure::Refused { code: ErrorCode::SessionUnknown, message, .. }
                if self.replay == Replay::Tagged =>
            {
                return self.after_unknown_session(message);
            }
            Failure::Refused { code, message, data } => {
                self.after_refusal(*code, message, data.as_ref(), nodes)
            }
        };
        match stop {
            Some(error) => Verdict::Stop(error),
            None => self.again(failure, now),
        }
    }

    fn after_refusal(
        &mut self,
        code: ErrorCode,
        message: &str,
        data: Option<&ErrorData>,
        nodes: usize,
    ) -> Option<Error> {
        let refused =
            || Some(Error::Refused { code, message: message.to_owned(), data: data.cloned() });
        let is_sealed = matches!(code, ErrorCode::Sealed | ErrorCode::NotInitialized);
        self.sealed_in_a_row = if is_sealed { self.sealed_in_a_row + 1 } else { 0 };
        if self.sealed_in_a_row >= SEALED_ROUNDS_MAX * nodes.max(1) && !self.may_have_run {
            return refused();
        }
        if self.replaced_in_a_row >= nodes + OLDER_EPOCH_RETRIES && !self.may_have_run {
            return refused();
        }
        if self.may_have_run && precedes_deduplication(code) {
            // The error does not rule out that an earlier attempt ran.
            return Some(Error::OutcomeUnknown { message: message.to_owned() });
        }
        // A token's session limit is split into shards, and a retry may land in one that has room.
        if self.replay == Replay::Free && data.is_some_and(|data| data.as_bytes() == SESSION_LIMIT)
        {
            return if self.attempts >= SESSION_ATTEMPTS_MAX { refused() } else { None };
        }
        if self.stops_if_cut_off && data.is_some_and(|data| data.as_bytes() == CUT_OFF) {
            return refused();
        }
        match code.retry() {
            Retry::Never => refused(),
            Retry::Safe => None,
            Retry::WithRequestId => {
                if code == ErrorCode::Internal {
                    self.internal_errors += 1;
                    if self.internal_errors >= INTERNAL_ERRORS_MAX || self.replay == Replay::Once {
                        return refused();
                    }
                }
                self.after_unknown_outcome(message)
            }
        }
    }

    /// Handles an attempt that may have been executed.
    fn after_unknown_outcome(&mut self, message: &str) -> Option<Error> {
        self.may_have_run |= self.replay != Replay::Free;
        let stop = self.replay == Replay::Once;
        stop.then(|| Error::OutcomeUnknown { message: message.to_owned() })
    }

    fn after_unknown_session(&mut self, message: &str) -> Verdict {
        self.new_sessions += 1;
        if self.may_have_run || self.new_sessions > NEW_SESSIONS_MAX {
            return Verdict::Stop(Error::OutcomeUnknown { message: message.to_owned() });
        }
        Verdict::NewSession
    }

    fn again(&mut self, failure: &Failure, now: Instant) -> Verdict {
        let pause = self.pause.next_delay();
        if self.attempts < self.limits.attempts_max && now + pause < self.deadline {
            return Verdict::Again(pause);
        }
        Verdict::Stop(match &self.last_refusal {
            Some((code, message, data))
                if !self.may_have_run && *code != ErrorCode::OutcomeUnknown =>
            {
                Error::Refused { code: *code, message: message.clone(), data: data.clone() }
            }
            _ => self.exhausted(failure.message()),
        })
    }

    fn exhausted(&self, message: &str) -> Error {
        let message = message.to_owned();
        if self.may_have_run {
            Error::OutcomeUnknown { message }
        } else {
            Error::Unreachable { attempts: self.attempts, message }
        }
    }
}

/// Errors that a node returns before it checks whether the request ID was already executed.
fn precedes_deduplication(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::PermissionDenied | ErrorCode::NotFound | ErrorCode::UnsupportedOperation
    )
}

/// Exponential backoff with jitter.
#[derive(Debug, Clone)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    next: Duration,
    random: u64,
}

impl Backoff {
    /// Delays double from `min` to `max`.
    pub fn new(min: Duration, max: Duration) -> Self {
        Self::seeded(min, max, crate::runtime::make_seed())
    }

    fn seeded(min: Duration, max: Duration, seed: u64) -> Self {
        Self { min, max, next: min, random: seed | 1 }
    }

    /// The next delay, shortened by a random amount of up to half.
    pub fn next_delay(&mut self) -> Duration {
        let full = self.next.min(self.max);
        self.next = full.saturating_mul(2);
        self.random = xorshift(self.random);
        let cut = full.mul_f64(f64::from((self.random >> 40) as u32) / f64::from(1_u32 << 25));
        full - cut
    }

    /// Starts again from the minimum.
    pub fn reset(&mut self) {
        self.next = self.min;
    }
}

/// Marsaglia's xorshift generator with shifts 13, 7 and 17, which is good enough for jitter.
pub(crate) fn xorshift(mut state: u64) -> u64 {
    state ^= state << 13;
    state ^= state >> 7;
    state ^= state << 17;
    state
}

/// A call gives up after this many sealed or uninitialized errors per node in a row, because an
/// operator has to act.
const SEALED_ROUNDS_MAX: usize = 2;
/// A call gives up after this many internal errors, which are then unlikely to be transient.
const INTERNAL_ERRORS_MAX: u32 = 5;
/// The error data with which a node refuses to open another session for a token.
pub(crate) const SESSION_LIMIT: &[u8] = br#"{"session_limit":true}"#;

/// The error data of a node with local reads that is cut off from the leader.
pub(crate) const CUT_OFF: &[u8] = br#"{"cut_off":true}"#;

/// The error data of a node whose cluster was promoted or recovered without it.
const OLDER_EPOCH: &[u8] = br#"{"older_epoch":true}"#;
/// Retries after every node has returned it. A load balancer may still select a newer node.
const OLDER_EPOCH_RETRIES: usize = 4;

/// After this many refusals, a write is sent without a request ID.
const SESSION_ATTEMPTS_MAX: u32 = 3;

/// How often one request may replace an unknown session.
const NEW_SESSIONS_MAX: u32 = 3;

#[cfg(test)]
mod tests;
