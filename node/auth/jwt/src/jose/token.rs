//! A JSON Web Signature in compact form.

use base64::Engine;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::{Algorithm, BASE64URL, Key};

/// A token whose signature has not been verified. Its claims are reachable only through
/// [`Token::verify`]. Keys and key URLs in its header are never used.
pub struct Token<'a> {
    pub(crate) algorithm: &'static Algorithm,
    pub(super) key_id: Option<String>,
    /// The encoded header and payload with the dot between them.
    pub(super) signed: &'a str,
    pub(super) signature: Vec<u8>,
    payload: Vec<u8>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    crit: Option<IgnoredAny>,
}

impl<'a> Token<'a> {
    /// Ignores the whitespace and byte order mark around a token that was read from a file.
    pub fn parse(text: &'a str) -> Result<Self, &'static str> {
        const PARTS: &str = "compact JWS format must have three parts";
        let text = text.trim_start_matches('\u{feff}').trim();
        if text.len() > TOKEN_BYTES_MAX {
            return Err("the token is larger than 128 KiB");
        }
        let (signed, signature) = text.rsplit_once('.').ok_or(PARTS)?;
        let parts = signed.split_once('.').filter(|(_, payload)| !payload.contains('.'));
        let (header, payload) = parts.ok_or(PARTS)?;
        let decode = |part| BASE64URL.decode(part).map_err(|_| "the token is not valid base64url");
        let header: Header = serde_json::from_slice(&decode(header)?)
            .map_err(|_| "the token's header is malformed")?;
        if header.crit.is_some() {
            return Err("the token's header has unsupported critical parameters");
        }
        Ok(Self {
            algorithm: Algorithm::named(&header.alg).ok_or("unsupported signing algorithm")?,
            key_id: header.kid.filter(|id| !id.is_empty()),
            signed,
            signature: decode(signature)?,
            payload: decode(payload)?,
        })
    }

    /// The claims, if one of the keys signed the token. A payload that is not JSON has no claims.
    pub fn verify(&self, keys: &[Key]) -> Option<Value> {
        let signed = keys.iter().any(|key| key.signed(self));
        signed.then(|| serde_json::from_slice(&self.payload).unwrap_or_default())
    }

    /// Whether the token has a key id that none of the keys has.
    pub(crate) fn names_other_key(&self, keys: &[Key]) -> bool {
        self.key_id.is_some() && keys.iter().all(|key| key.id != self.key_id)
    }
}

const TOKEN_BYTES_MAX: usize = 128 << 10;
