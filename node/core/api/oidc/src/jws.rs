//! Signed tokens in their compact form (RFC 7515 §7.1).
//!
//! ```text
//! text = base64url(header) ‖ "." ‖ base64url(claims) ‖ "." ‖ base64url(signature of what is before)
//! ```

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_barrier::Transaction;
use conclave_kernel::{Error, rows};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::algorithm::Algorithm;
use crate::signing_key::{KeyRecord, PairRecord};

const TEXT_BYTES_MAX: usize = 128 << 10;

#[derive(Serialize, Deserialize)]
struct Header {
    alg: String,
    #[serde(default)]
    kid: String,
}

/// A parsed token whose signature has not been checked.
pub(crate) struct Unverified<'a> {
    header: Header,
    claims: Vec<u8>,
    signature: Vec<u8>,
    signed: &'a str,
}

/// Signs claims with the key's current pair.
pub(crate) fn sign(
    tx: &mut Transaction,
    key: &KeyRecord,
    claims: &impl Serialize,
) -> Result<String, Error> {
    let pair = key.signing.as_ref().ok_or_else(|| Error::internal("a key has no pair yet"))?;
    let header = Header { alg: pair.algorithm().name().to_owned(), kid: pair.id.clone() };
    let signed = [encode(&header)?, encode(claims)?].join(".");
    let signature = key.sign(tx, signed.as_bytes())?;
    Ok([signed, rows::encode(&signature)].join("."))
}

fn encode(part: &impl Serialize) -> Result<String, Error> {
    let json = serde_json::to_vec(part)
        .map_err(|_| Error::internal("a part of a token cannot be written as JSON"))?;
    Ok(rows::encode(&json))
}

impl<'a> Unverified<'a> {
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        if text.len() > TEXT_BYTES_MAX {
            return None;
        }
        let (signed, signature) = text.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let decode = |part: &str| URL_SAFE_NO_PAD.decode(part).ok();
        Some(Self {
            header: serde_json::from_slice(&decode(header)?).ok()?,
            claims: decode(claims)?,
            signature: decode(signature)?,
            signed,
        })
    }

    /// Returns the claims if one of `pairs` signed them. The pair determines the algorithm.
    pub(crate) fn verify<'p>(
        &self,
        pairs: impl IntoIterator<Item = &'p PairRecord>,
    ) -> Option<Map<String, Value>> {
        let named = |pair: &&PairRecord| {
            pair.id == self.header.kid
                && Algorithm::named(&self.header.alg) == Some(pair.algorithm())
        };
        let pair = pairs.into_iter().find(named)?;
        let is_valid =
            pair.public.verifies(pair.algorithm(), self.signed.as_bytes(), &self.signature);
        if is_valid { serde_json::from_slice(&self.claims).ok() } else { None }
    }
}
