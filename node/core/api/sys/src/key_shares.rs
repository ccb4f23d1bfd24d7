//! Request fields and access checks shared by the key ceremonies.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use conclave_kernel::endpoint::Context;
use conclave_kernel::key_ceremonies::Share;
use conclave_kernel::{Error, ErrorCode, Response};
use conclave_mount::fields::{Object, StringList};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// The nonce is restricted because it suffices to take part in an attempt.
pub(crate) fn may_read_nonce(cx: &Context<'_>) -> bool {
    cx.call.permit.caller.is_some() || cx.kernel.operator.are_open()
}

/// Rate-limits unauthenticated callers, so they cannot monopolize the single attempt.
pub(crate) fn charge(cx: &Context<'_>) -> Result<(), Error> {
    if cx.call.permit.caller.is_some() {
        return Ok(());
    }
    let now = cx.kernel.ports.clock.monotonic();
    cx.kernel.ceremony_limiter.charge(cx.call.request.client, now)
}

/// Only invalid shares count against the rate limit.
pub(crate) fn charge_if_invalid<T>(cx: &Context<'_>, step: Result<T, Error>) -> Result<T, Error> {
    if let Err(error) = &step
        && error.code == ErrorCode::InvalidRequest
    {
        charge(cx)?;
    }
    step
}

pub(crate) fn decode_share(text: &str) -> Result<Share, Error> {
    if text.is_empty() {
        return Err(Error::invalid("'key' must be specified in request body as JSON"));
    }
    let bytes = hex::decode(text).ok().or_else(|| BASE64.decode(text).ok());
    bytes
        .map(Zeroizing::new)
        .ok_or_else(|| Error::invalid("'key' must be a valid hex or base64 string"))
}

/// Reads only the body. A handler's argument would also accept a nonce in the query of a DELETE.
pub(crate) fn nonce_to_cancel(cx: &Context<'_>) -> Result<Option<String>, Error> {
    let Object(CancelBody { nonce }) = cx.request.parse()?;
    Ok(Some(nonce).filter(|nonce| !nonce.is_empty()))
}

/// Builds a response in memory that is zeroized after sending.
pub(crate) fn secret_json(value: &impl Serialize) -> Result<Response, Error> {
    // Fits 255 shares of a 32-byte key, so that no reallocation leaves a copy.
    let mut out = Zeroizing::new(Vec::with_capacity(64 << 10));
    serde_json::to_writer(&mut *out, value)
        .map_err(|_| Error::internal("a response cannot be written as JSON"))?;
    Ok(Response { data: Some(Bytes::from_owner(out)), ..Response::default() })
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct SubmitBody {
    /// A key share, in hex or base64.
    #[serde(default)]
    #[schemars(!default)]
    key: String,
    /// Nonce of the attempt.
    #[serde(default)]
    nonce: String,
}

impl SubmitBody {
    pub(crate) fn share_and_nonce(self) -> Result<(Share, String), Error> {
        Ok((decode_share(&Zeroizing::new(self.key))?, self.nonce))
    }
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct CancelBody {
    /// Nonce of the attempt to cancel.
    #[serde(default)]
    nonce: String,
}

/// PGP public keys as a list or a comma-separated string. Absent, null and empty mean none.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(transparent)]
pub(crate) struct PgpKeys(Option<StringList>);

pub(crate) const NO_PGP_IN_NAMESPACES: &str = "'pgp_keys' is not supported for a namespace's seal";

impl PgpKeys {
    /// A request for encrypted shares must not return them in clear.
    pub(crate) fn refuse_for_namespace(&self) -> Result<(), Error> {
        if self.strings().is_empty() { Ok(()) } else { Err(Error::invalid(NO_PGP_IN_NAMESPACES)) }
    }

    pub(crate) fn strings(&self) -> &[String] {
        self.0.as_ref().map_or(&[], |StringList(keys)| keys)
    }
}
