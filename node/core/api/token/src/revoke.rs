//! Token revocation. It includes the tokens that only look expired during a clock hold, because they
//! would be valid again after the time is set back.

use conclave_kernel::endpoint::Context;
use conclave_kernel::internal::activity::{self, Event};
use conclave_kernel::internal::clock;
use conclave_kernel::tokens::{self, TokenRecord};
use conclave_kernel::{Error, Response};

use crate::lookup::{self, AccessorBody, TokenBody};

pub(crate) fn any(cx: &mut Context<'_>, body: TokenBody) -> Result<Response, Error> {
    let (text, now_ms) = (body.token()?, clock::erasure_ms_at(cx.tx, cx.call.now_ms)?);
    // Revocation is idempotent.
    if let Some((hash, record)) = lookup::find_at(cx, &text, now_ms)? {
        refuse_batch(&record)?;
        revoke_tree(cx, &hash, &record)?;
    }
    Ok(Response::empty())
}

pub(crate) fn own(cx: &mut Context<'_>) -> Result<Response, Error> {
    let caller = cx.caller()?;
    refuse_batch(&caller.record)?;
    revoke_tree(cx, &caller.hash, &caller.record)?;
    Ok(Response::empty())
}

pub(crate) fn by_accessor(cx: &mut Context<'_>, body: AccessorBody) -> Result<Response, Error> {
    let (accessor, now_ms) = (body.accessor()?, clock::erasure_ms_at(cx.tx, cx.call.now_ms)?);
    // An unknown token is not an error, but a valid one in another namespace is.
    let Some((hash, record)) = lookup::find_accessor_anywhere(cx, &accessor, now_ms)? else {
        let warnings = vec!["No token found with this accessor".to_owned()];
        return Ok(Response { warnings, ..Response::empty() });
    };
    if !record.is_of(cx.tx) {
        return Err(lookup::invalid_accessor());
    }
    revoke_tree(cx, &hash, &record)?;
    Ok(Response::empty())
}

pub(crate) fn orphan(cx: &mut Context<'_>, body: TokenBody) -> Result<Response, Error> {
    let (text, now_ms) = (body.token()?, clock::erasure_ms_at(cx.tx, cx.call.now_ms)?);
    let found = lookup::find_at(cx, &text, now_ms)?;
    let (hash, record) =
        found.ok_or_else(|| Error::invalid("token to revoke not found; nothing was changed"))?;
    refuse_batch(&record)?;
    tokens::revoke_alone(&cx.kernel.barrier, cx.tx, &hash, record)?;
    let events = &[Event::OrphaningRevocation, Event::RevocationByToken, Event::TokenChange];
    activity::count_on_commit(cx.kernel, cx.call, events);
    Ok(Response::empty())
}

fn revoke_tree(cx: &mut Context<'_>, hash: &[u8; 32], record: &TokenRecord) -> Result<(), Error> {
    let events =
        &[Event::TreeRevocation, Event::Revocation, Event::RevocationByToken, Event::TokenChange];
    activity::count_on_commit(cx.kernel, cx.call, events);
    tokens::delete(&cx.kernel.barrier, cx.tx, hash, record)
}

fn refuse_batch(record: &TokenRecord) -> Result<(), Error> {
    match record.is_batch() {
        true => Err(Error::invalid("batch tokens cannot be revoked; revoke its parent, or wait")),
        false => Ok(()),
    }
}
