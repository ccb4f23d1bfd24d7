//! `sys/sessions`: sessions for idempotent requests.

use conclave_kernel::endpoint::Context;
use conclave_kernel::idempotency::{session_owner, stored_session};
use conclave_kernel::reserve::{self, Claim};
use conclave_kernel::{Error, Response};
use conclave_mount::fields::{Integer, present};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The default idle timeout.
const TTL_MS_DEFAULT: u64 = 600_000;
const TTL_MS_MIN: u64 = 1_000;
const TTL_MS_MAX: u64 = 3_600_000;

const SESSION_BYTES: usize = 16;

/// Opens a session for the caller's token.
pub(crate) fn open(cx: &mut Context<'_>, OpenBody { ttl_ms }: OpenBody) -> Result<Response, Error> {
    let kernel = cx.kernel;
    let ttl_ms = match ttl_ms.map_or(0, |Integer(ttl_ms)| ttl_ms) {
        0 => TTL_MS_DEFAULT,
        ttl_ms @ TTL_MS_MIN..=TTL_MS_MAX => ttl_ms,
        _ => {
            return Err(Error::invalid(format!(
                "'ttl_ms' must be from {TTL_MS_MIN} to {TTL_MS_MAX}, or 0 for {TTL_MS_DEFAULT}"
            )));
        }
    };
    let session: [u8; SESSION_BYTES] = kernel.ports.random();
    let stored = stored_session(&kernel.barrier, &session, cx.token()?);
    let owner = session_owner(&kernel.barrier, &stored, cx.token()?);
    // Clients open a session before any write, and can do without one.
    reserve::set(Claim::FirstHalf);
    cx.tx.open_session(stored, owner, ttl_ms);
    Response::json(&OpenView { session: hex::encode(session), ttl_ms })
}

/// Closes a session of the caller's token. Succeeds even if it has expired.
pub(crate) fn close(
    cx: &mut Context<'_>,
    CloseBody { session }: CloseBody,
) -> Result<Response, Error> {
    let kernel = cx.kernel;
    let session: Option<Vec<u8>> = hex::decode(session).ok().filter(|s| s.len() == SESSION_BYTES);
    let session = session
        .ok_or_else(|| Error::invalid("'session' must be an ID returned by 'sys/sessions/open'"))?;
    cx.tx.close_session(stored_session(&kernel.barrier, &session, cx.token()?));
    Ok(Response::empty())
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct OpenBody {
    /// Idle time after which the session expires, in milliseconds.
    #[serde(default, deserialize_with = "present")]
    ttl_ms: Option<Integer>,
}

#[derive(Serialize)]
struct OpenView {
    session: String,
    ttl_ms: u64,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct CloseBody {
    /// ID of the session.
    #[serde(default)]
    #[schemars(!default)]
    session: String,
}
