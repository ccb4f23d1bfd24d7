//! What the steps of every key ceremony share: their fields, and who may take them.

use std::sync::{Arc, Mutex, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use conclave_mount::fields::{Object, TextList};
use conclave_mount::{BodyFields, Request, word};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use crate::key_ceremonies::Share;
use crate::routes::Anybody;
use crate::{Error, ErrorCode, PgpKey, Response};

/// Whether the caller may read the nonce of an attempt: who knows it takes part.
pub(super) fn may_know_nonce(ask: &Anybody<'_>) -> bool {
    ask.caller.is_some() || ask.core.operator.are_open()
}

/// A step that anybody may take costs those without a token something, so that nobody keeps the one
/// attempt there is busy for others.
pub(super) fn charge(ask: &Anybody<'_>) -> Result<(), Error> {
    if ask.caller.is_some() {
        return Ok(());
    }
    let now = ask.core.ports.clock.monotonic();
    ask.core.ceremony_budget.charge(ask.call.request.client, now)
}

/// What became of a share. A wrong one costs, a right one does not.
pub(super) fn given<T>(ask: &Anybody<'_>, step: Result<T, Error>) -> Result<T, Error> {
    if let Err(error) = &step
        && error.code == ErrorCode::InvalidRequest
    {
        charge(ask)?;
    }
    step
}

/// A share and the attempt it is for.
pub(super) fn share_and_nonce(request: &Request) -> Result<(Share, String), Error> {
    let Object(GiveBody { key, nonce }) = request.parse()?;
    Ok((decode_share(&Zeroizing::new(key))?, nonce))
}

/// Hex, else base64, as it was handed out.
pub(super) fn decode_share(text: &str) -> Result<Share, Error> {
    if text.is_empty() {
        return Err(Error::invalid("'key' must be specified in request body as JSON"));
    }
    let bytes = hex::decode(text).ok().or_else(|| BASE64.decode(text).ok());
    bytes
        .map(Zeroizing::new)
        .ok_or_else(|| Error::invalid("'key' must be a valid hex or base64 string"))
}

/// The nonce of the attempt to cancel, where the caller names one.
pub(super) fn nonce_to_cancel(ask: &Anybody<'_>) -> Result<Option<String>, Error> {
    let Object(CancelBody { nonce }) = ask.request.parse()?;
    Ok(Some(nonce).filter(|nonce| !nonce.is_empty()))
}

/// An answer that holds a secret, in memory that is wiped once it was sent.
pub(super) fn secret_json(value: &impl Serialize) -> Result<Response, Error> {
    // Large enough for 255 shares of a 32-byte key, so that it never moves while it is written.
    let mut out = Zeroizing::new(Vec::with_capacity(64 << 10));
    serde_json::to_writer(&mut *out, value)
        .map_err(|_| Error::internal("an answer cannot be written as JSON"))?;
    Ok(Response { data: Some(Bytes::from_owner(out)), ..Response::default() })
}

pub(super) const GIVE: BodyFields = BodyFields::of::<GiveBody>(&[
    word("key", "A key share, in hex or base64.").required(),
    word("nonce", "Nonce of the attempt."),
]);

#[derive(Deserialize)]
struct GiveBody {
    #[serde(default)]
    key: String,
    #[serde(default)]
    nonce: String,
}

pub(super) const CANCEL: BodyFields =
    BodyFields::of::<CancelBody>(&[word("nonce", "Nonce of the attempt to cancel.")]);

#[derive(Deserialize)]
struct CancelBody {
    #[serde(default)]
    nonce: String,
}

/// PGP public keys as a list or a comma-separated string. Absent, null and empty mean none.
#[derive(Deserialize, Default)]
#[serde(transparent)]
pub(super) struct PgpKeys(Option<TextList>);

pub(super) const NO_PGP_IN_NAMESPACES: &str = "'pgp_keys' is not supported for a namespace's seal";

impl PgpKeys {
    /// A request for encrypted shares must not return them in clear.
    pub(super) fn refuse_for_namespace(&self) -> Result<(), Error> {
        if self.texts().is_empty() { Ok(()) } else { Err(Error::invalid(NO_PGP_IN_NAMESPACES)) }
    }

    pub(super) fn texts(&self) -> &[String] {
        self.0.as_ref().map_or(&[], |TextList(keys)| keys)
    }
}

/// How the leader's current attempts encrypt their results.
#[derive(Default)]
pub(crate) struct Recipients {
    pub(super) root: AttemptEncryption,
    pub(super) rekey: AttemptEncryption,
}

#[derive(Default)]
pub(super) struct Encryption {
    /// Empty if the result is not encrypted.
    pub(super) keys: Vec<PgpKey>,
    pub(super) backup: bool,
}

impl Encryption {
    pub(super) fn fingerprints(&self) -> Option<Vec<String>> {
        (!self.keys.is_empty()).then(|| self.keys.iter().map(PgpKey::fingerprint).collect())
    }
}

/// Set for every attempt, with or without keys. An attempt that has no entry accepts no share, so a
/// result that should be encrypted is never returned in clear.
#[derive(Default)]
pub(super) struct AttemptEncryption(Mutex<Option<(String, Arc<Encryption>)>>);

impl AttemptEncryption {
    pub(super) fn set(&self, nonce: &str, encryption: Encryption) {
        let entry = (nonce.to_owned(), Arc::new(encryption));
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(entry);
    }

    /// `current` is the nonce of the attempt in progress, or empty if there is none.
    pub(super) fn of(&self, current: &str) -> Result<Arc<Encryption>, Error> {
        match &*self.0.lock().unwrap_or_else(PoisonError::into_inner) {
            _ if current.is_empty() => Ok(Arc::default()),
            Some((nonce, encryption)) if nonce.as_bytes().ct_eq(current.as_bytes()).into() => {
                Ok(Arc::clone(encryption))
            }
            _ => Err(Error::invalid("the attempt was interrupted; cancel it and start again")),
        }
    }
}
