//! A JWT from another issuer.

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::compact::Parts;
use crate::{Algorithm, VerifyingKey, base64url};

/// A token whose signature has not been verified. Its claims are reachable only through
/// [`Token::verify`]. Keys and key URLs in its header are never used.
pub struct Token<'a> {
    algorithm: Algorithm,
    key_id: Option<String>,
    signing_input: &'a str,
    signature: Vec<u8>,
    payload: Vec<u8>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    crit: Option<IgnoredAny>,
}

impl<'a> Token<'a> {
    /// Accepts base64 padding, and the whitespace and byte order mark around a token that was read
    /// from a file.
    ///
    /// # Errors
    /// A message for the client, which does not quote the token.
    pub fn parse(text: &'a str) -> Result<Self, &'static str> {
        let text = text.trim_start_matches('\u{feff}').trim();
        if text.len() > TOKEN_BYTES_MAX {
            return Err("the token is larger than 128 KiB");
        }
        let parts = Parts::split(text).ok_or("compact JWS format must have three parts")?;
        let decode =
            |part| base64url::decode_lenient(part).ok_or("the token is not valid base64url");
        let header: Header = serde_json::from_slice(&decode(parts.header)?)
            .map_err(|_| "the token's header is malformed")?;
        if header.crit.is_some() {
            return Err("the token's header has unsupported critical parameters");
        }
        Ok(Self {
            algorithm: Algorithm::named(&header.alg).ok_or("unsupported signing algorithm")?,
            key_id: header.kid.filter(|id| !id.is_empty()),
            signing_input: parts.signing_input,
            signature: decode(parts.signature)?,
            payload: decode(parts.payload)?,
        })
    }

    /// The algorithm that the header names.
    pub fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    /// The claims, if one of the keys signed the token. A payload that is not JSON has no claims.
    pub fn verify(&self, keys: &[VerifyingKey]) -> Option<Value> {
        let signed = keys.iter().any(|key| self.is_signed_by(key));
        signed.then(|| serde_json::from_slice(&self.payload).unwrap_or_default())
    }

    /// Whether the token has a key ID that none of the keys has.
    pub fn names_other_key(&self, keys: &[VerifyingKey]) -> bool {
        self.key_id.is_some() && keys.iter().all(|key| key.id != self.key_id)
    }

    /// A key is skipped if it and the token have different IDs.
    fn is_signed_by(&self, key: &VerifyingKey) -> bool {
        let ids_differ = key.id.is_some() && self.key_id.is_some() && key.id != self.key_id;
        !ids_differ && key.verifies(self.algorithm, self.signing_input.as_bytes(), &self.signature)
    }
}

const TOKEN_BYTES_MAX: usize = 128 << 10;
