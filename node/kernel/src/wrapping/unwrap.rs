//! From a wrapping token to the answer that it opens.

use bytes::Bytes;
use conclave_barrier::Transaction;
use serde::Deserialize;

use super::{SECOND_USE, answer, cubbyhole};
use crate::token::{self, TokenRecord};
use crate::{Core, Error, ErrorCode, Operation, Request, Response};

/// A wrapping token whose answer nobody has seen.
pub(crate) struct Closed {
    hash: [u8; 32],
    pub(crate) record: TokenRecord,
}

impl Closed {
    /// The one with this text.
    ///
    /// # Errors
    /// The same for every word that opens nothing; an alarm goes with one that has opened something.
    pub(crate) fn find(
        core: &Core,
        tx: &mut Transaction,
        text: &str,
        now_ms: u64,
    ) -> Result<Self, Error> {
        let found = token::find(&core.barrier, tx, text)?;
        let (hash, record) = found.ok_or_else(not_valid)?;
        if record.was_opened(now_ms) {
            return Err(not_valid().alarming(SECOND_USE));
        }
        if !record.wraps() || !record.is_of(tx) || !token::lives(tx, &record, now_ms)? {
            return Err(not_valid());
        }
        Ok(Self { hash, record })
    }

    /// The answer, which the commit takes away.
    pub(crate) async fn open(self, core: &Core, tx: &mut Transaction) -> Result<Response, Error> {
        answer::read(&self.take(core, tx).await?)
    }

    /// The same in its envelope.
    pub(super) async fn take(self, core: &Core, tx: &mut Transaction) -> Result<String, Error> {
        let kept = cubbyhole(core, &self.hash, Operation::Read, Bytes::new(), tx).await?;
        let kept: Kept = serde_json::from_slice(&kept.data.unwrap_or_default())
            .map_err(|_| Error::internal("a wrapped response is corrupt"))?;
        token::mark_opened(&core.barrier, tx, &self.hash, &self.record)?;
        Ok(kept.response)
    }
}

#[derive(Deserialize)]
struct Kept {
    response: String,
}

/// For every word that opens nothing, whatever the reason: clients compare the text.
pub(crate) fn not_valid() -> Error {
    Error::invalid("wrapping token is not valid or does not exist")
}

/// Where the caller's own token is the one to be opened, a refusal is one of a wrapping token.
pub(crate) fn in_its_words(request: &Request, error: Error) -> Error {
    let opens = ["sys/wrapping/unwrap", "sys/wrapping/rewrap"].contains(&request.path.as_str());
    if !opens || error.code != ErrorCode::PermissionDenied || names_token(&request.body) {
        return error;
    }
    Error { alarm: error.alarm, ..not_valid() }
}

/// Whether the body says what is to be opened.
fn names_token(body: &Bytes) -> bool {
    let body: Option<serde_json::Value> = serde_json::from_slice(body).ok();
    body.is_some_and(|body| body.get("token").is_some_and(|token| token != ""))
}
