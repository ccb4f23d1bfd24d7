//! Access tokens, and the assertions and files that they are obtained with.

use jiff::Timestamp;
use serde_json::Value;
use zeroize::Zeroizing;

use crate::cloud::{parse_json, post_form};
use crate::{Cloud, Error, form, text};

/// An OAuth 2.0 access token.
#[derive(Clone)]
pub struct Token {
    /// The bearer token.
    pub value: Zeroizing<String>,
    /// Its expiry in Unix milliseconds.
    pub expires_ms: u64,
}

impl Token {
    /// Calls a token endpoint (RFC 6749, section 3.2).
    pub(crate) async fn request(
        cloud: &Cloud,
        url: &str,
        fields: &[(&str, &str)],
    ) -> Result<Self, Error> {
        Self::parse(cloud, cloud.send(post_form(url, &form(fields))?).await?.body())
    }

    pub(crate) fn parse(cloud: &Cloud, body: &[u8]) -> Result<Self, Error> {
        let body = parse_json(body)?;
        // Azure's managed identities send numbers as strings.
        let seconds = |value: &Value| value.as_u64().or_else(|| value.as_str()?.parse().ok());
        let ms = |field: &str| seconds(&body[field]).map(|seconds| seconds.saturating_mul(1000));
        let relative = cloud.now_ms().saturating_add(ms("expires_in").unwrap_or(0));
        let value = bounded(text(&body, "access_token")?)?.to_owned().into();
        Ok(Self { value, expires_ms: ms("expires_on").unwrap_or(relative) })
    }
}

/// A JWT that a provider exchanges for its own credentials.
#[derive(Clone)]
pub enum Assertion {
    /// The JWT itself.
    Value(String),
    /// The path of a file. It is read for every exchange, because its writer rotates it.
    File(String),
}

impl Assertion {
    pub(crate) fn read(&self) -> Result<Zeroizing<String>, Error> {
        match self {
            Self::Value(jwt) => Ok(jwt.clone().into()),
            Self::File(path) => read_text(path),
        }
    }
}

/// Reads a UTF-8 or UTF-16 file, without its byte order mark and surrounding whitespace.
pub(crate) fn read_text(path: &str) -> Result<Zeroizing<String>, Error> {
    let bytes = std::fs::read(path).map(Zeroizing::new);
    // A token or an encoded key is sometimes given in place of its path.
    let name = if path.len() > QUOTED_PATH_BYTES_MAX { "the credentials file" } else { path };
    let bytes = bytes.map_err(|error| Error::other(format!("cannot read {name}: {error}")))?;
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes.as_chunks().0.iter().copied().map(unit).collect();
        String::from_utf16_lossy(&units)
    };
    let text = Zeroizing::new(match bytes.as_slice() {
        [0xff, 0xfe, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] => utf16(u16::from_be_bytes),
        bytes => String::from_utf8_lossy(bytes).into_owned(),
    });
    Ok(text.trim_start_matches('\u{feff}').trim().to_owned().into())
}

/// Checks the size of a credential that will be cached.
pub(crate) fn bounded(credential: &str) -> Result<&str, Error> {
    if credential.len() > CREDENTIAL_BYTES_MAX {
        return Err(Error::other("the provider returned a credential of more than 32 KiB"));
    }
    Ok(credential)
}

/// Whether a cached credential is far enough from its expiry to be used.
pub(crate) fn is_fresh(cloud: &Cloud, expires_ms: u64) -> bool {
    cloud.now_ms() + REFRESH_MARGIN_MS < expires_ms
}

/// Converts an RFC 3339 time to Unix milliseconds.
pub(crate) fn parse_expiry(text: &str) -> Result<u64, Error> {
    let time = text.parse::<Timestamp>().ok();
    time.and_then(|time| time.as_millisecond().try_into().ok())
        .ok_or_else(|| Error::other("the provider returned an invalid expiry time"))
}

/// Metadata services renew their credentials about five minutes before expiry.
const REFRESH_MARGIN_MS: u64 = 180_000;
const CREDENTIAL_BYTES_MAX: usize = 32 << 10;
const QUOTED_PATH_BYTES_MAX: usize = 200;
