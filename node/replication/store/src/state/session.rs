//! Idempotency sessions, which store request results so that a retry is not executed twice.
//!
//! A session is opened through the log, and each use extends its TTL, measured in the time that the
//! leader stamps into commands. It stores each executed request's response until the client's
//! *low-water mark*, the lowest sequence number that it may still retry, passes it.
//!
//! An expiry index schedules each session's next check. Using a session does not update the index,
//! so a request rewrites only the session's record. The *sweep*, which deletes expired sessions as
//! commands are applied, reschedules sessions that turn out to have been extended.

use bytes::Bytes;
use prost::Message;

use super::changes::Changes;
use super::key::{self, SessionId};
use super::limits::{REQUESTS_PER_SESSION_MAX, SESSIONS_PER_OWNER_MAX};
use super::types::{Outcome, StateError};
use crate::v1::session_change::Kind;
use crate::v1::{RequestId, SessionChange, SessionOpen};

/// Value of a session's record.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Session {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) owner: Bytes,
    #[prost(uint64, tag = "2")]
    pub(crate) ttl_ms: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) expiry_ms: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) low_water: u64,
    #[prost(uint32, tag = "5")]
    pub(crate) remembered: u32,
}

/// The stored result of an executed request.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct StoredResult {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) fingerprint: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) reply: Bytes,
}

/// Checks a request ID and extends its session. Returns an outcome if the command must not be
/// executed, as for a retry.
pub(crate) fn admit(
    changes: &mut Changes<'_>,
    request: &RequestId,
    now_ms: u64,
) -> Result<Option<Outcome>, StateError> {
    let Some(id) = SessionId::parse(&request.session) else {
        return Ok(Some(Outcome::SessionUnknown));
    };
    let Some(mut session) = load_live(changes, id, now_ms)? else {
        return Ok(Some(Outcome::SessionUnknown));
    };
    if request.sequence < session.low_water {
        return Ok(Some(Outcome::SessionUnknown));
    }
    session.expiry_ms = now_ms.saturating_add(session.ttl_ms);
    raise_low_water(changes, id, &mut session, request.low_water)?;
    let outcome = match changes.get(&id.request(request.sequence))? {
        Some(record) => {
            let revision = record.revision;
            let remembered: StoredResult = decode(&record.value)?;
            Some(if remembered.fingerprint == request.fingerprint {
                Outcome::Replayed { revision, reply: remembered.reply }
            } else {
                Outcome::RequestConflict
            })
        }
        None if session.remembered >= REQUESTS_PER_SESSION_MAX => Some(Outcome::SessionLimit),
        None => None,
    };
    store(changes, id, &session)?;
    Ok(outcome)
}

/// Stores an executed request's result, unless the request closed its own session.
pub(crate) fn store_result(
    changes: &mut Changes<'_>,
    request: &RequestId,
) -> Result<(), StateError> {
    let Some(id) = SessionId::parse(&request.session) else { return Ok(()) };
    let Some(mut session) = load(changes, id)? else { return Ok(()) };
    let remembered =
        StoredResult { fingerprint: request.fingerprint.clone(), reply: request.reply.clone() };
    changes.put(&id.request(request.sequence), encode(&remembered))?;
    session.remembered += 1;
    store(changes, id, &session)
}

/// Opens or closes a session. Returns an outcome if the change is rejected.
pub(crate) fn change(
    changes: &mut Changes<'_>,
    change: &SessionChange,
    now_ms: u64,
) -> Result<Option<Outcome>, StateError> {
    match &change.kind {
        None => Ok(Some(Outcome::ConditionFailed)),
        Some(Kind::Open(open)) => self::open(changes, open, now_ms),
        Some(Kind::Close(session)) => {
            // Closing a session that no longer exists succeeds.
            if let Some(id) = SessionId::parse(session) {
                end(changes, id, REQUESTS_PER_SESSION_MAX as usize + 1)?;
            }
            Ok(None)
        }
    }
}

/// Deletes a bounded number of sessions that have expired by `now_ms`. Takes and returns the
/// earliest time at which one can expire. 0 makes the next entry check again.
pub(crate) fn sweep(
    changes: &mut Changes<'_>,
    next_expiry_ms: u64,
    now_ms: u64,
) -> Result<u64, StateError> {
    if now_ms < next_expiry_ms {
        return Ok(next_expiry_ms);
    }
    let due = changes.scan(&key::expiries_until(now_ms), SWEPT_SESSIONS_MAX)?;
    let later = changes.scan(&key::expiries_after(now_ms), 1)?;
    let mut next_ms = match later.first() {
        Some(entry) => parse_expiry(entry)?.0,
        None => u64::MAX,
    };
    let mut budget = SWEPT_REQUESTS_MAX;
    for entry in &due {
        let (_, id) = parse_expiry(entry)?;
        match load(changes, id)? {
            Some(session) if session.expiry_ms > now_ms => {
                changes.put(&id.expiry(session.expiry_ms), Bytes::new())?;
                next_ms = next_ms.min(session.expiry_ms);
            }
            Some(_) => {
                let (ended, requests) = end(changes, id, budget)?;
                budget -= requests;
                if !ended {
                    return Ok(0);
                }
            }
            None => {}
        }
        changes.delete(entry)?;
    }
    Ok(if due.len() == SWEPT_SESSIONS_MAX { 0 } else { next_ms })
}

fn open(
    changes: &mut Changes<'_>,
    open: &SessionOpen,
    now_ms: u64,
) -> Result<Option<Outcome>, StateError> {
    let Some(id) = SessionId::parse(&open.session) else {
        return Ok(Some(Outcome::ConditionFailed));
    };
    match load(changes, id)? {
        Some(session) if session.expiry_ms <= now_ms => {
            // Delete it now, so that the outcome does not depend on whether the sweep has reached
            // it.
            end(changes, id, REQUESTS_PER_SESSION_MAX as usize + 1)?;
        }
        Some(session) if session.owner != open.owner => return Ok(Some(Outcome::SessionUnknown)),
        Some(session) => {
            // This is a retry of an open whose response was lost. The TTL is unchanged, so the
            // existing index entry is still early enough.
            let expiry_ms = now_ms.saturating_add(session.ttl_ms);
            store(changes, id, &Session { expiry_ms, ..session })?;
            return Ok(None);
        }
        None => {}
    }
    let count_key = key::owner(&open.owner);
    let count = load_count(changes, &count_key)?;
    if count >= SESSIONS_PER_OWNER_MAX {
        return Ok(Some(Outcome::SessionLimit));
    }
    changes.put(&count_key, Bytes::copy_from_slice(&(count + 1).to_be_bytes()))?;
    let (owner, ttl_ms) = (open.owner.clone(), open.ttl_ms);
    let expiry_ms = now_ms.saturating_add(ttl_ms);
    store(changes, id, &Session { owner, ttl_ms, expiry_ms, low_water: 0, remembered: 0 })?;
    changes.put(&id.expiry(expiry_ms), Bytes::new())?;
    Ok(None)
}

/// Deletes up to `limit` of a session's stored results, and the session once none is left. Returns
/// whether the session is gone, and the number of results deleted.
fn end(
    changes: &mut Changes<'_>,
    id: SessionId,
    limit: usize,
) -> Result<(bool, usize), StateError> {
    let Some(mut session) = load(changes, id)? else { return Ok((true, 0)) };
    let requests = changes.scan(&id.requests(session.low_water, None), limit)?;
    let deleted = delete_results(changes, &mut session, &requests)?;
    if session.remembered > 0 {
        store(changes, id, &session)?;
        return Ok((false, deleted));
    }
    let count_key = key::owner(&session.owner);
    match load_count(changes, &count_key)?.saturating_sub(1) {
        0 => changes.delete(&count_key)?,
        count => changes.put(&count_key, Bytes::copy_from_slice(&count.to_be_bytes()))?,
    };
    changes.delete(&id.record())?;
    Ok((true, deleted))
}

/// Deletes the stored results below the client's new low-water mark.
fn raise_low_water(
    changes: &mut Changes<'_>,
    id: SessionId,
    session: &mut Session,
    low_water: u64,
) -> Result<(), StateError> {
    if low_water <= session.low_water {
        return Ok(());
    }
    let from = std::mem::replace(&mut session.low_water, low_water);
    if session.remembered == 0 {
        return Ok(());
    }
    // No result exists below the previous mark, and most clients advance it by one request.
    let requests = if low_water - from <= LOOKUP_REQUESTS_MAX {
        (from..low_water).map(|sequence| id.request(sequence)).collect()
    } else {
        changes.scan(&id.requests(from, Some(low_water)), REQUESTS_PER_SESSION_MAX as usize)?
    };
    delete_results(changes, session, &requests).map(|_| ())
}

/// Deletes stored results of a session, and returns how many existed.
fn delete_results(
    changes: &mut Changes<'_>,
    session: &mut Session,
    requests: &[Bytes],
) -> Result<usize, StateError> {
    let mut deleted = 0;
    for request in requests {
        if changes.delete(request)? {
            session.remembered = session.remembered.saturating_sub(1);
            deleted += 1;
        }
    }
    Ok(deleted)
}

fn load_live(
    changes: &mut Changes<'_>,
    id: SessionId,
    now_ms: u64,
) -> Result<Option<Session>, StateError> {
    Ok(load(changes, id)?.filter(|session| session.expiry_ms > now_ms))
}

fn load(changes: &mut Changes<'_>, id: SessionId) -> Result<Option<Session>, StateError> {
    changes.get(&id.record())?.map(|record| decode(&record.value)).transpose()
}

fn store(changes: &mut Changes<'_>, id: SessionId, session: &Session) -> Result<(), StateError> {
    changes.put(&id.record(), encode(session)).map(|_| ())
}

fn load_count(changes: &mut Changes<'_>, count_key: &Bytes) -> Result<u32, StateError> {
    let Some(record) = changes.get(count_key)? else { return Ok(0) };
    let bytes = record.value.as_ref().try_into();
    let bytes = bytes.map_err(|_| StateError::Damaged("an owner's count is malformed".into()))?;
    Ok(u32::from_be_bytes(bytes))
}

fn parse_expiry(entry: &[u8]) -> Result<(u64, SessionId), StateError> {
    key::parse_expiry(entry)
        .ok_or_else(|| StateError::Damaged("an expiry index entry is malformed".into()))
}

fn encode(message: &impl Message) -> Bytes {
    Bytes::from(message.encode_to_vec())
}

fn decode<M: Message + Default>(value: &Bytes) -> Result<M, StateError> {
    M::decode(value.clone())
        .map_err(|_| StateError::Damaged("a session or remembered request is malformed".into()))
}

/// If the low-water mark advances by at most this much, results are looked up by key, not scanned.
const LOOKUP_REQUESTS_MAX: u64 = 16;
/// Maximum number of sessions that the sweep checks per entry.
const SWEPT_SESSIONS_MAX: usize = 16;
/// Maximum number of stored results that the sweep deletes per entry.
const SWEPT_REQUESTS_MAX: usize = 256;
