//! Secret values in memory: zeroed on drop, and absent from `Debug` output and parse errors.

use std::fmt;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use zeroize::{Zeroize, Zeroizing};

use crate::Error;

/// A string that is zeroed on drop and hidden from `Debug` output. Use it for the secret fields of
/// a type that [`Client::get`](crate::Client::get) deserializes.
#[derive(Clone)]
pub struct SecretString(Zeroizing<String>);

impl SecretString {
    /// The value.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl From<String> for SecretString {
    fn from(value: String) -> Self {
        Self(Zeroizing::new(value))
    }
}

impl<'de> Deserialize<'de> for SecretString {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::from)
    }
}

impl fmt::Debug for SecretString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretString(hidden)")
    }
}

/// Bytes that are zeroed on drop and hidden from `Debug` output.
#[derive(Clone)]
pub struct SecretBytes(pub(crate) Zeroizing<Vec<u8>>);

impl SecretBytes {
    /// The value.
    pub fn expose(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for SecretBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretBytes(hidden)")
    }
}

/// Moves bytes to a buffer that is zeroed when its last clone is dropped. The original is zeroed
/// at once, unless it is shared.
pub(crate) fn zeroize_on_drop(bytes: Bytes) -> Bytes {
    let copy = Zeroizing::new(Box::<[u8]>::from(&bytes[..]));
    if let Ok(mut original) = bytes.try_into_mut() {
        original[..].zeroize();
    }
    Bytes::from_owner(copy)
}

/// Deserializes JSON; no bytes count as `null`. serde's messages quote the rejected value, so only
/// the one that names a missing field is passed on.
pub(crate) fn deserialize<T: DeserializeOwned>(json: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(if json.is_empty() { b"null" } else { json }).map_err(|error| {
        let text = Zeroizing::new(error.to_string());
        let message = match text.split_once(" at line ") {
            Some((cause, _)) if cause.starts_with("missing field") => cause.to_owned(),
            _ => format!("unexpected value or type at column {}", error.column()),
        };
        Error::Type { expected: std::any::type_name::<T>(), message }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Deserialize)]
    struct Settings {
        port: u16,
        password: SecretString,
    }

    #[test]
    fn errors_and_debug_output_contain_no_value() {
        let parse = |json: &str| deserialize::<Settings>(json.as_bytes());
        let settings = parse(r#"{"port": 1, "password": "canary"}"#).unwrap();
        assert_eq!((settings.port, settings.password.expose()), (1, "canary"));
        let mistyped = parse(r#"{"port": "canary"}"#).unwrap_err();
        assert!(!format!("{settings:?} {mistyped:?}").contains("canary"));
        assert!(parse(r#"{"port": 1}"#).unwrap_err().to_string().contains("`password`"));
    }
}
