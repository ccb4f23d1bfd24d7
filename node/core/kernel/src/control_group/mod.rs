//! Requests that wait for approval.
//!
//! A request whose rule has a `control_group` is stored instead of run, and its caller gets a wrapping
//! token. Approvers refer to it by that token's accessor. Unwrapping the token deletes the stored
//! request in one log entry, and only then runs it, so an approval is used at most once. The request
//! is authorized and audited again, with the requester's token.

mod record;

use conclave_barrier::Transaction;
use conclave_mount::Notice;
use conclave_policy::Factor;

use crate::call::Call;
use crate::request::WrapInfo;
use crate::{Error, ErrorCode, Kernel, Response, errors, rows, wrapping};

pub use record::{HeldRequest, accessors};

/// Stores the request, and responds with the token that will run it.
pub(crate) async fn hold(
    kernel: &Kernel,
    call: &Call<'_>,
    factors: &[Factor],
    tx: &mut Transaction,
) -> Result<Response, Error> {
    if !call.approved.may_wait {
        call.permit.check_not_held()?;
    }
    let held = HeldRequest::new(call, factors)?;
    if prost::Message::encoded_len(&held) > REQUEST_BYTES_MAX {
        return Err(Error::invalid("a request that needs approval is limited to 128 KiB"));
    }
    let (mut all, mut own) = (0, 0);
    for accessor in record::accessors(tx)? {
        match HeldRequest::load(kernel, tx, &accessor, call.now_ms)? {
            Some(other) => {
                all += 1;
                own += usize::from(other.entity_id == held.entity_id);
            }
            None => tx.delete(&rows::held_request(&accessor)).map_err(errors::from_barrier)?,
        }
    }
    if all >= PENDING_MAX || own >= PENDING_PER_ENTITY_MAX {
        return Err(Error::invalid(format!(
            "too many requests wait for approval: the limits are {PENDING_PER_ENTITY_MAX} per \
             entity and {PENDING_MAX} per namespace"
        )));
    }
    let ttl_ms = factors.iter().map(|factor| factor.ttl_ms).min().unwrap_or_default();
    let mut response = wrapping::placeholder(kernel, call, ttl_ms, tx).await?;
    response.warnings.push(Notice::AwaitsApproval.to_string());
    held.store(tx, &WrapInfo::read(&response.wrap_info.clone().unwrap_or_default()).accessor)?;
    Ok(response)
}

/// Whether [`hold`] produced this response, meaning that the request awaits approval.
pub(crate) fn is_held(response: &Response) -> bool {
    response.wrap_info.is_some() && Notice::AwaitsApproval.is_in(&response.warnings)
}

/// A `PermissionDenied` error with a reason.
pub fn denied(reason: &str) -> Error {
    Error::new(ErrorCode::PermissionDenied, format!("permission denied: {reason}"))
}

const PENDING_MAX: usize = 256;
const PENDING_PER_ENTITY_MAX: usize = 16;
const REQUEST_BYTES_MAX: usize = 128 << 10;
