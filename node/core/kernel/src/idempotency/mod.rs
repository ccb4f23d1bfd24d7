//! Idempotent requests: a retry receives the stored response instead of running again.
//!
//! ```text
//! stored session ID = HMAC(session key, 1 ‖ len ‖ session ‖ len ‖ token)[..16]
//! its owner         = HMAC(session key, 2 ‖ len ‖ shard ‖ len ‖ token)
//! session of a key  = HMAC(session key, 3 ‖ len ‖ key ‖ len ‖ token)[..16]
//! its owner         = HMAC(session key, 4 ‖ len ‖ shard ‖ len ‖ token)
//! fingerprint       = HMAC(fingerprint key, operation ‖ len ‖ path ‖ len ‖ query ‖ len ‖ body)
//! ```
//!
//! Lengths are 64-bit big-endian. The fingerprint of a wrapped request ends in `‖ len ‖ "wrapped"`,
//! so an unwrapped response is never replayed to it. Sessions and keys are bound to their token:
//! another token can neither read a response nor learn that a key was used.
//!
//! An idempotency key is a session with one request, which the pipeline opens. It expires
//! [`KEY_TTL_MS`] of cluster time after its last use. Its request times out much earlier, so a key
//! never expires while the first attempt is running.
//!
//! The state machine limits sessions per owner ID. A token's keys are therefore sharded over
//! [`KEY_SHARES`] owners by the session ID's first byte, and its sessions over [`SESSION_SHARES`].

mod stored_response;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_barrier::{Barrier, BarrierError, CommitOutcome, HashPurpose, RequestTag};

use crate::authorization::Permit;
use crate::call::Call;
use crate::request::{Idempotency, IdempotencyKey, RequestNumber};
use crate::routing::Target;
use crate::{Error, ErrorCode, Request, Response, Token, errors};

type RequestResult = Result<Response, Error>;

/// How long an idempotency key is stored after its last use, in cluster time.
const KEY_TTL_MS: u64 = 120_000;

/// The time limit of a request with an idempotency key. Even with the time spent before the request
/// reaches the pipeline, it stays well below the key's TTL.
const KEYED_TIME_MAX: Duration = Duration::from_secs(60);

/// The number of shards for a token's idempotency keys. The state machine allows 64 sessions in
/// each, so a token can have about 2,000 keys at a time.
const KEY_SHARES: u8 = 32;

/// The number of shards for a token's sessions. The state machine allows 64 in each, so a token can
/// have 8,192. An SDK client holds up to three, because it replaces its session early.
pub const SESSION_SHARES: u8 = 128;

/// Validates the idempotency ID without reading storage.
pub(crate) fn check(request: &Request) -> Result<(), Error> {
    match &request.idempotency {
        Some(Idempotency::Numbered(id)) if id.low_water > id.sequence => {
            Err(Error::invalid("the request ID's low-water mark exceeds its sequence number"))
        }
        _ => Ok(()),
    }
}

/// Rejects an idempotency ID on a route with effects outside storage, where at-most-once execution
/// cannot be guaranteed. For a sequence number, the error data tells the client to resend without
/// it. Idempotency keys are counted per token, so they also require an authenticated caller.
pub(crate) fn check_target(
    request: &Request,
    target: &Target,
    permit: &Permit,
) -> Result<(), Error> {
    let is_keyed = matches!(request.idempotency, Some(Idempotency::Keyed(_)));
    if is_keyed && !request.operation.reads() && (target.acts_outside() || permit.caller.is_none())
    {
        return Err(Error::invalid(KEY_NOT_KEPT));
    }
    if request.idempotency.is_some() && !request.operation.reads() && target.acts_outside() {
        let mut refusal = Error::invalid(
            "this path does not support request IDs, and nothing was executed; send the request \
             once, without an ID",
        );
        refusal.data = Some(Bytes::from_static(NUMBER_NOT_KEPT));
        return Err(refusal);
    }
    Ok(())
}

/// The error data that gRPC reports as `ErrorCode::ID_NOT_KEPT`. It is part of the API.
const NUMBER_NOT_KEPT: &[u8] = br#"{"request_id_kept":false}"#;

/// The error for a path that does not support idempotency keys.
pub const KEY_NOT_KEPT: &str = "this path does not support Idempotency-Key; omit the header";

/// The request's effective time limit.
pub fn time_limit(request: &Request) -> Duration {
    match &request.idempotency {
        Some(Idempotency::Keyed(_)) => request.time_limit.min(KEYED_TIME_MAX),
        _ => request.time_limit,
    }
}

/// The idempotency record for the log entry. `None` if the request has no ID, or its error does not
/// depend on stored state and may be retried.
pub(crate) fn tag(
    barrier: &Barrier,
    call: &Call<'_>,
    response: &RequestResult,
) -> Option<RequestTag> {
    let request = call.request;
    let (id, token) = (request.idempotency.as_ref()?, request.token.as_ref()?);
    if response.as_ref().is_err_and(|error| !is_replayable(error.code)) {
        return None;
    }
    let (session, sequence, low_water) = match id {
        Idempotency::Numbered(RequestNumber { session, sequence, low_water }) => {
            (stored_session(barrier, session, token), *sequence, *low_water)
        }
        Idempotency::Keyed(key) => (key_session(barrier, key, token), 0, 0),
    };
    Some(RequestTag {
        session,
        sequence,
        low_water,
        fingerprint: fingerprint(barrier, call),
        reply: stored_response::encode(response),
    })
}

/// Opens or extends the session of the request's idempotency key, if any. Returns `false` on a
/// conflict. It never executes the request itself.
pub(crate) async fn open_key(barrier: &Arc<Barrier>, request: &Request) -> Result<bool, Error> {
    let (Some(Idempotency::Keyed(key)), Some(token)) = (&request.idempotency, &request.token)
    else {
        return Ok(true);
    };
    let session = key_session(barrier, key, token);
    let owner = key_owner(barrier, &session, token);
    let mut tx = barrier.transaction(barrier.ledger().view());
    tx.open_session(session, owner, KEY_TTL_MS);
    let outcome = match tx.commit(None).await.map_err(errors::from_barrier) {
        Ok(outcome) => outcome,
        Err(error) if error.code == ErrorCode::OutcomeUnknown => {
            return Err(Error::new(
                ErrorCode::Unavailable,
                "timed out storing the Idempotency-Key, and nothing was executed; try again",
            ));
        }
        Err(error) => return Err(error),
    };
    match outcome {
        CommitOutcome::Applied { .. } => Ok(true),
        CommitOutcome::ConditionFailed => Ok(false),
        CommitOutcome::SessionLimit => Err(session_limit(true)),
        CommitOutcome::Replayed { .. }
        | CommitOutcome::RequestConflict
        | CommitOutcome::SessionUnknown => {
            Err(Error::internal("unexpected outcome when opening an idempotency session"))
        }
    }
}

/// Turns the commit's outcome into the response. `None` on a conflict.
pub(crate) fn conclude(
    outcome: CommitOutcome,
    request: &Request,
    response: RequestResult,
) -> Result<Option<Response>, Error> {
    let keyed = matches!(request.idempotency, Some(Idempotency::Keyed(_)));
    match outcome {
        CommitOutcome::Applied { revision } => response.map(|response| Some(response.at(revision))),
        CommitOutcome::ConditionFailed => {
            metrics::counter!("conclave_core_lost_races_total").increment(1);
            Ok(None)
        }
        CommitOutcome::Replayed { revision, reply } => {
            stored_response::decode(reply)?.map(|response| Some(response.at(revision)))
        }
        CommitOutcome::RequestConflict => Err(Error::new(
            ErrorCode::Conflict,
            if keyed {
                "this Idempotency-Key was used for another request: another method, path, query or \
                 body; use a new key for every request"
            } else {
                "this request id was used for another request; use a new number for every request"
            },
        )),
        // The key's session was just opened, so a restore or clock jump removed it. Retry.
        CommitOutcome::SessionUnknown if keyed => Ok(None),
        CommitOutcome::SessionUnknown => Err(Error::new(
            ErrorCode::SessionUnknown,
            "unknown or expired session: the request may have run before; open a new session",
        )),
        CommitOutcome::SessionLimit => Err(session_limit(keyed)),
    }
}

/// Translates a failed commit. If a full disk refuses a session, the SDK continues without one.
pub(crate) fn commit_error(call: &Call<'_>, error: BarrierError) -> Error {
    let mut error = errors::from_barrier(error);
    if error.code == ErrorCode::DiskFull && call.location.path.as_str() == "sys/sessions/open" {
        error.data = Some(Bytes::from_static(SESSION_LIMIT));
    }
    error
}

fn session_limit(keyed: bool) -> Error {
    if keyed {
        return Error::new(
            ErrorCode::Busy,
            "too many Idempotency-Keys of this token in the last two minutes; nothing was executed: \
             wait, or omit the key",
        );
    }
    let mut error = Error::new(
        ErrorCode::Busy,
        "too many open sessions of this token, or too many unacknowledged requests in this session; \
         close some sessions or wait",
    );
    error.data = Some(Bytes::from_static(SESSION_LIMIT));
    error
}

/// The error data that makes the SDK send a write without a request ID. It is part of the API.
const SESSION_LIMIT: &[u8] = br#"{"session_limit":true}"#;

/// The stored ID of a client's session.
pub fn stored_session(barrier: &Barrier, session: &[u8], token: &Token) -> Bytes {
    derive_session(barrier, 1, session, token)
}

fn key_session(barrier: &Barrier, key: &IdempotencyKey, token: &Token) -> Bytes {
    derive_session(barrier, 3, key.as_str().as_bytes(), token)
}

fn derive_session(barrier: &Barrier, purpose: u8, name: &[u8], token: &Token) -> Bytes {
    let parts = [name, token.expose().as_bytes()];
    let hash = barrier.keyed_hash(HashPurpose::Session, &frame(purpose, &parts));
    Bytes::copy_from_slice(&hash[..16])
}

/// The owner ID against whose session limit an idempotency key counts.
fn key_owner(barrier: &Barrier, session: &[u8], token: &Token) -> [u8; 32] {
    let share = [session.first().copied().unwrap_or_default() % KEY_SHARES];
    let parts = [&share[..], token.expose().as_bytes()];
    barrier.keyed_hash(HashPurpose::Session, &frame(4, &parts))
}

/// The owner ID against whose session limit a client's session counts.
pub fn session_owner(barrier: &Barrier, session: &[u8], token: &Token) -> [u8; 32] {
    let share = [session.first().copied().unwrap_or_default() % SESSION_SHARES];
    let parts = [&share[..], token.expose().as_bytes()];
    barrier.keyed_hash(HashPurpose::Session, &frame(2, &parts))
}

fn fingerprint(barrier: &Barrier, call: &Call<'_>) -> [u8; 32] {
    let request = call.request;
    let path = call.location.full_path(call.location.path.as_str());
    let query: Vec<&[u8]> = request
        .query
        .iter()
        .flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()])
        .collect();
    let query = frame(0, &query);
    let mut parts = vec![path.as_bytes(), &query, &request.body];
    parts.extend(request.wrap.map(|_| &b"wrapped"[..]));
    barrier.keyed_hash(HashPurpose::Fingerprint, &frame(request.operation as u8, &parts))
}

fn frame(first: u8, parts: &[&[u8]]) -> zeroize::Zeroizing<Vec<u8>> {
    let bytes = 1 + parts.iter().map(|part| 8 + part.len()).sum::<usize>();
    let mut framed = zeroize::Zeroizing::new(Vec::with_capacity(bytes));
    framed.push(first);
    for part in parts {
        framed.extend_from_slice(&(part.len() as u64).to_be_bytes());
        framed.extend_from_slice(part);
    }
    framed
}

/// Whether an error depends on stored state, so that a retry must replay it.
fn is_replayable(code: ErrorCode) -> bool {
    match code {
        ErrorCode::InvalidRequest
        | ErrorCode::CasMismatch
        | ErrorCode::PermissionDenied
        | ErrorCode::NotFound
        | ErrorCode::UnsupportedOperation
        | ErrorCode::Conflict => true,
        // A retry fails in the same way, so an oversized request needs no log entry.
        ErrorCode::TooLarge
        | ErrorCode::Busy
        | ErrorCode::DiskFull
        | ErrorCode::NotInitialized
        | ErrorCode::Sealed
        | ErrorCode::NoLeader
        | ErrorCode::Unavailable
        | ErrorCode::OutcomeUnknown
        | ErrorCode::SessionUnknown
        | ErrorCode::DeadlineExceeded
        | ErrorCode::Quarantined
        | ErrorCode::Internal => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise a retry could run after the key has expired, while the first attempt is still
    /// running.
    #[test]
    fn a_keyed_request_times_out_long_before_its_key_expires() {
        assert!(KEYED_TIME_MAX.as_millis() * 2 <= u128::from(KEY_TTL_MS));
    }

    #[test]
    fn framing_is_unambiguous() {
        assert_ne!(*frame(1, &[b"ab", b"c"]), *frame(1, &[b"a", b"bc"]));
        assert_ne!(*frame(1, &[b"a"]), *frame(2, &[b"a"]));
        assert_eq!(*frame(7, &[b"ab"]), [&[7, 0, 0, 0, 0, 0, 0, 0, 2][..], b"ab"].concat());
    }
}
