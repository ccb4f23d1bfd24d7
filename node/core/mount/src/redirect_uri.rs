//! Rejects redirect URIs that make a browser run code or open local content. Other schemes are
//! allowed, because native applications register their own (RFC 8252, section 7.1).

use crate::EngineError;

/// Checks the URIs of a request field.
///
/// # Errors
/// `InvalidRequest`, with the field and the forbidden scheme.
pub fn check(field: &str, uris: &[String]) -> Result<(), EngineError> {
    match uris.iter().find_map(|uri| forbidden_scheme(uri)) {
        None => Ok(()),
        Some(scheme) => Err(EngineError::invalid(format!(
            "'{field}' cannot contain a '{scheme}:' URI; use https, http or an application's own \
             scheme"
        ))),
    }
}

/// Whether a browser may be sent to `uri`. Earlier versions stored URIs without [`check`].
pub fn is_safe(uri: &str) -> bool {
    forbidden_scheme(uri).is_none()
}

/// Browsers ignore leading spaces and control characters, and tabs and newlines anywhere.
fn forbidden_scheme(uri: &str) -> Option<&'static str> {
    let scheme = uri.split_once(':')?.0.replace(|c: char| c <= ' ', "");
    FORBIDDEN.into_iter().find(|forbidden| scheme.eq_ignore_ascii_case(forbidden))
}

const FORBIDDEN: [&str; 8] =
    ["about", "blob", "data", "file", "filesystem", "javascript", "vbscript", "view-source"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schemes_are_read_as_a_browser_reads_them() {
        for uri in [
            "javascript:alert(1)",
            "JavaScript://app.example/%0aalert(1)",
            "\u{1} java\tscr\nipt:alert(1)",
            "data:text/html;base64,AAAA",
            "file:///etc/hosts",
        ] {
            assert!(!is_safe(uri), "{uri:?}");
        }
        for uri in [
            "https://app.example/cb?next=javascript:x",
            "http://127.0.0.1:8250/oidc/callback",
            "com.example.app:/callback",
            "database://callback",
            "urn:ietf:wg:oauth:2.0:oob",
        ] {
            assert!(is_safe(uri), "{uri:?}");
        }
    }
}
