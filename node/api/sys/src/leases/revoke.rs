//! Ending one lease.

use conclave_mount::fields::{Flag, Object};
use conclave_mount::{BodyFields, word};
use futures::future::{BoxFuture, FutureExt};
use serde::Deserialize;

use super::{goes_on, lease_id};
use crate::leases::LeaseId;
use crate::routes::Ask;
use crate::{Error, Response, leases, token};

/// The lease is worth nothing from the answer on. What it stands for is taken back before it, or
/// behind it where the caller does not want to wait. One that is not there is what the caller asked
/// for. A token goes with everything below it.
pub(super) fn revoke<'a>(ask: &'a mut Ask<'_>) -> BoxFuture<'a, Result<Response, Error>> {
    async move {
        let waits = waits(ask)?;
        let done = || if waits { Response::empty() } else { goes_on() };
        let (id, now_ms) = (lease_id(ask)?, ask.call.now_ms);
        if let Some((hash, token)) = token::find_by_lease(ask.core, ask.tx, &id, now_ms)? {
            token::delete(&ask.core.barrier, ask.tx, &hash, &token)?;
            return Ok(done());
        }
        let Some(id) = LeaseId::named(ask.tx.namespace(), &id) else { return Ok(done()) };
        match (leases::load(ask.tx, &id)?, waits) {
            (Some(lease), false) => leases::end(ask.tx, &id, lease, false)?,
            (Some(lease), true) => {
                leases::end_now(ask.core, ask.tx, &id, &lease, now_ms).await.map_err(failed)?;
            }
            (None, false) => {}
            (None, true) => {
                if let Some(outgoing) = leases::load_ended(ask.core, ask.tx, &id)? {
                    leases::try_now(ask.core, &id, &outgoing.lease).await.map_err(failed)?;
                }
            }
        }
        Ok(done())
    }
    .boxed()
}

fn failed(error: Error) -> Error {
    let message = format!(
        "failed to revoke the lease: {}; it has ended, and the revocation will be retried",
        error.message
    );
    Error { message, ..error }
}

/// Whether the answer is to wait until what was lent is back.
pub(super) fn waits(ask: &Ask<'_>) -> Result<bool, Error> {
    let Object(Waiting { sync }) = ask.request.parse()?;
    Ok(sync.is_none_or(|Flag(sync)| sync))
}

pub(super) const WAITING: BodyFields = BodyFields::of::<Waiting>(&[word(
    "sync",
    "Wait for the revocation before responding. Defaults to true.",
)]);

#[derive(Deserialize)]
struct Waiting {
    sync: Option<Flag>,
}
