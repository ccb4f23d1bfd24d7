//! Exchanges a wrapping token for its response.

use bytes::Bytes;
use conclave_barrier::Transaction;
use serde::Deserialize;

use super::{cubbyhole, envelope};
use crate::call::Call;
use crate::tokens::{self, SECOND_USE, TokenRecord};
use crate::{Error, ErrorCode, Kernel, Operation, Request, Response};

/// An unused wrapping token.
pub struct WrappingToken {
    pub(super) hash: [u8; 32],
    /// The token's record, with its creation path, time and TTL.
    pub record: TokenRecord,
}

impl WrappingToken {
    /// Finds a wrapping token. Every invalid token gets the same error; a used one also raises an
    /// alarm.
    pub fn find(
        kernel: &Kernel,
        tx: &mut Transaction,
        text: &str,
        now_ms: u64,
    ) -> Result<Self, Error> {
        let found = tokens::find(&kernel.barrier, tx, text)?;
        let (hash, record) = found.ok_or_else(not_valid)?;
        if record.is_tombstone(now_ms) {
            return Err(not_valid().alarming(SECOND_USE));
        }
        if !record.wraps() || !record.is_of(tx) || !tokens::is_valid(tx, &record, now_ms)? {
            return Err(not_valid());
        }
        Ok(Self { hash, record })
    }

    /// Returns the wrapped response, and consumes the token.
    pub async fn open(self, kernel: &Kernel, tx: &mut Transaction) -> Result<Response, Error> {
        envelope::read(&self.take(kernel, tx).await?)
    }

    /// Like [`Self::open`], and tells the kernel's observer who received the response.
    pub async fn open_for(
        self,
        kernel: &Kernel,
        call: &Call<'_>,
        tx: &mut Transaction,
    ) -> Result<Response, Error> {
        self.note(call);
        if let (Some(observer), Some(caller)) = (kernel.observer.get(), &call.permit.caller)
            && caller.hash != self.hash
        {
            let (caller, token) = ((&caller.hash, &*caller.record), (&self.hash, &self.record));
            observer.observe_unwrapping(caller, token, call.now_ms, tx)?;
        }
        self.open(kernel, tx).await
    }

    /// Remembers the token, because the request may wrap its response again.
    pub(super) fn note(&self, call: &Call<'_>) {
        call.deferred.lock().opened = Some(Box::new((self.hash, self.record.clone())));
    }

    /// Like [`Self::open`], but returns the stored envelope.
    pub(crate) async fn take(self, kernel: &Kernel, tx: &mut Transaction) -> Result<String, Error> {
        let kept = cubbyhole(kernel, &self.hash, Operation::Read, Bytes::new(), tx).await?;
        let kept: Stored = serde_json::from_slice(&kept.data.unwrap_or_default())
            .map_err(|_| Error::internal("a wrapped response is corrupt"))?;
        tokens::mark_unwrapped(&kernel.barrier, tx, &self.hash, &self.record)?;
        Ok(kept.response)
    }
}

#[derive(Deserialize)]
struct Stored {
    response: String,
}

/// The error for any invalid wrapping token. Clients compare its text.
pub fn not_valid() -> Error {
    Error::invalid("wrapping token is not valid or does not exist")
}

/// Reports a denial as an invalid wrapping token if the caller's own token is being unwrapped.
pub(crate) fn map_unwrap_error(request: &Request, error: Error) -> Error {
    let opens = ["sys/wrapping/unwrap", "sys/wrapping/rewrap"].contains(&request.path.as_str());
    if !opens || error.code != ErrorCode::PermissionDenied || names_token(&request.body) {
        return error;
    }
    Error { alarm: error.alarm, ..not_valid() }
}

/// The hash of the token that `unwrap` has just consumed.
pub(crate) fn hash_in(kernel: &Kernel, unwrap: &Request) -> Result<Option<[u8; 32]>, Error> {
    let body: serde_json::Value = serde_json::from_slice(&unwrap.body).unwrap_or_default();
    let own = unwrap.token.as_ref().map_or("", |token| token.expose());
    let text = body["token"].as_str().filter(|text| !text.is_empty()).unwrap_or(own);
    Ok(tokens::find(&kernel.barrier, &mut kernel.transaction(), text)?.map(|(hash, _)| hash))
}

/// Whether the body specifies the token to unwrap.
fn names_token(body: &Bytes) -> bool {
    let body: Option<serde_json::Value> = serde_json::from_slice(body).ok();
    body.is_some_and(|body| body.get("token").is_some_and(|token| token != ""))
}
