//! The wrapping options of a request, and the `wrap_info` of its response.

use std::borrow::Cow;

use bytes::Bytes;
use conclave_mount::parse_duration;
use serde::{Deserialize, Serialize};

use crate::Error;

/// A request to wrap the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wrap {
    /// The wrapping token's TTL; never 0.
    pub ttl_ms: u64,
    /// The format of the wrapping token.
    pub format: WrapFormat,
}

/// The format of the wrapping token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum WrapFormat {
    /// An ordinary token.
    #[default]
    Token,
    /// A JWT that contains the token and the address for unwrapping. The cluster signs and verifies
    /// it.
    Jwt,
}

impl Wrap {
    /// Parses `X-Vault-Wrap-TTL` and `X-Vault-Wrap-Format`; an absent header is empty. Returns
    /// `None` without a TTL.
    ///
    /// # Errors
    /// `InvalidRequest` if the TTL is not a duration. Ignoring it would return the secret
    /// unwrapped.
    pub fn parse(ttl: &str, format: &str) -> Result<Option<Self>, Error> {
        if ttl.is_empty() {
            return Ok(None);
        }
        let ttl_ms = parse_duration(ttl).ok_or_else(|| {
            Error::invalid("X-Vault-Wrap-TTL must be a duration, such as 60 or 5m")
        })?;
        let format = if format == "jwt" { WrapFormat::Jwt } else { WrapFormat::Token };
        Ok((ttl_ms > 0).then_some(Self { ttl_ms, format }))
    }
}

/// The `wrap_info` object of a response.
#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
pub(crate) struct WrapInfo<'a> {
    pub(crate) token: Cow<'a, str>,
    pub(crate) accessor: Cow<'a, str>,
    /// The wrapping token's TTL in seconds.
    pub(crate) ttl: u64,
    pub(crate) creation_time: Cow<'a, str>,
    /// The path of the original request.
    pub(crate) creation_path: Cow<'a, str>,
    /// The accessor of a wrapped token or secret ID, which allows revoking it before it is
    /// unwrapped.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) wrapped_accessor: Cow<'a, str>,
}

impl WrapInfo<'_> {
    /// Parses a response's `wrap_info`, which this crate serialized itself.
    pub(crate) fn read(bytes: &Bytes) -> Self {
        serde_json::from_slice(bytes).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrap_headers_are_parsed() {
        let wrap = |ttl_ms, format| Some(Wrap { ttl_ms, format });
        for (ttl, format, expected) in [
            ("", "", None),
            ("", "jwt", None),
            ("0", "", None),
            ("0s", "jwt", None),
            ("60", "", wrap(60_000, WrapFormat::Token)),
            ("5m", "uuid", wrap(300_000, WrapFormat::Token)),
            ("1h30m", "jwt", wrap(5_400_000, WrapFormat::Jwt)),
        ] {
            assert_eq!(Wrap::parse(ttl, format).unwrap(), expected, "{ttl:?} {format:?}");
        }
        for bad in ["-1", "x", "1.5", "5 m"] {
            assert!(Wrap::parse(bad, "").is_err(), "{bad:?}");
        }
    }
}
