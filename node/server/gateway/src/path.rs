//! Percent-decodes a request path exactly once. The core decides whether it is canonical.
//!
//! As in Vault, `%2F` is a slash. A name that contains the text `%2F` is sent as `%252F`.

use http::Uri;
use percent_encoding::percent_decode_str;

/// A path that cannot be decoded. The message is for the client and never quotes the path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PathError {
    #[error("the path contains an invalid percent escape; encode % as %25")]
    Escape,
    #[error("the path is not UTF-8; encode it as UTF-8 before percent-encoding it")]
    Utf8,
    #[error("the path must begin with a slash")]
    Relative,
}

/// Percent-decodes the path of a request line, and removes its leading slash.
pub(crate) fn decode(raw: &str) -> Result<String, PathError> {
    percent_decode(raw.strip_prefix('/').ok_or(PathError::Relative)?)
}

/// The redirect target for a path with repeated slashes. It starts with `/v1/`, so no client can
/// mistake it for another host.
pub(crate) fn without_repeated_slashes(uri: &Uri) -> Option<String> {
    if !uri.path().contains("//") {
        return None;
    }
    let mut path: Vec<char> = uri.path().chars().collect();
    path.dedup_by(|next, previous| *next == '/' && *previous == '/');
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    Some(String::from_iter(path) + &query).filter(|target| target.starts_with("/v1/"))
}

/// Percent-decodes `text` once. A malformed escape is an error, because decoders disagree about it.
pub(crate) fn percent_decode(text: &str) -> Result<String, PathError> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(is_escape) {
        return Err(PathError::Escape);
    }
    percent_decode_str(text).decode_utf8().map(String::from).map_err(|_| PathError::Utf8)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn malformed_escapes_and_invalid_utf_8_are_rejected() {
        for (raw, fault) in [
            ("/v1/%ff", PathError::Utf8),
            ("/v1/%c0%ae", PathError::Utf8),
            ("/v1/%zz", PathError::Escape),
            ("/v1/a%2", PathError::Escape),
            ("/v1/a%+1", PathError::Escape),
            ("v1/a", PathError::Relative),
        ] {
            assert_eq!(decode(raw), Err(fault), "{raw}");
        }
    }

    #[test]
    fn a_path_is_decoded_once() {
        assert_eq!(decode("/v1/kv/data/a%20b").as_deref(), Ok("v1/kv/data/a b"));
        assert_eq!(decode("/v1/kv/data/100%25").as_deref(), Ok("v1/kv/data/100%"));
        assert_eq!(decode("/v1/a%2Fb%5Cc").as_deref(), Ok(r"v1/a/b\c"));
        assert_eq!(decode("/v1/a%252Fb").as_deref(), Ok("v1/a%2Fb"));
        assert_eq!(decode("/v1/kv/metadata/").as_deref(), Ok("v1/kv/metadata/"));
    }

    #[test]
    fn repeated_slashes_are_merged_only_within_the_api() {
        for (target, expected) in [
            ("/v1//secret/data/x?a=//", Some("/v1/secret/data/x?a=//")),
            ("//v1/kv///a%252Fb//", Some("/v1/kv/a%252Fb/")),
            ("/v1/kv/a?b=//", None),
            ("//other.example/v1/a", None),
        ] {
            let uri: Uri = format!("https://host{target}").parse().unwrap();
            assert_eq!(without_repeated_slashes(&uri).as_deref(), expected, "{target}");
        }
    }

    proptest! {
        #[test]
        fn every_encoding_of_a_path_decodes_to_it(path in "\\PC{0,24}", encoded: u64) {
            let mut raw = String::from("/");
            for (at, character) in path.chars().enumerate() {
                let mut bytes = [0; 4];
                let text = character.encode_utf8(&mut bytes);
                if character == '%' || encoded >> at & 1 == 1 {
                    text.bytes().for_each(|byte| raw.push_str(&format!("%{byte:02x}")));
                } else {
                    raw.push(character);
                }
            }
            prop_assert_eq!(decode(&raw), Ok(path));
        }

        #[test]
        fn decoding_never_panics(raw in "\\PC{0,64}") {
            let _ = decode(&raw);
        }
    }
}
