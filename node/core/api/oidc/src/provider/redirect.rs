//! Matches redirect URIs exactly, except for the port of a loopback address (RFC 8252 §7.3).

pub(super) fn is_allowed(uri: &str, allowed: &[String]) -> bool {
    let matches = |allowed: &String| match (without_port(uri), without_port(allowed)) {
        (Some(requested), Some(allowed)) => requested == allowed,
        _ => uri == allowed,
    };
    conclave_mount::redirect_uri::is_safe(uri) && allowed.iter().any(matches)
}

/// Splits a loopback URI into scheme, host and rest. Returns `None` for other or ambiguous hosts.
fn without_port(uri: &str) -> Option<(&str, &str, &str)> {
    let (scheme, rest) = uri.split_once("://")?;
    let end = rest.find(['/', '?', '#', '\\']).unwrap_or(rest.len());
    let (authority, rest) = rest.split_at(end);
    let host = LOOPBACK.into_iter().find(|host| {
        let port = authority.strip_prefix(host);
        port.is_some_and(|port| {
            port.is_empty()
                || port.strip_prefix(':').is_some_and(|port| port.parse::<u16>().is_ok())
        })
    })?;
    Some((scheme, host, rest))
}

const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "[::1]"];

#[cfg(test)]
mod tests {
    use super::*;

    /// Prevents an open redirect.
    #[test]
    fn only_registered_redirect_uris_are_allowed() {
        let allowed =
            ["https://app.example/cb", "http://127.0.0.1/cb", "http://localhost:80/cb?a=b"];
        let allowed = allowed.map(String::from);
        for uri in [
            "https://app.example/cb",
            "http://127.0.0.1/cb",
            "http://127.0.0.1:49152/cb",
            "http://localhost:5/cb?a=b",
        ] {
            assert!(is_allowed(uri, &allowed), "{uri}");
        }
        for uri in [
            "",
            "https://app.example/cb/",
            "https://app.example:443/cb",
            "https://app.example/cb?x",
            "https://APP.example/cb",
            "https://127.0.0.1/cb",
            "http://127.0.0.1/cb2",
            "http://127.0.0.1:1@evil.example/cb",
            "http://127.0.0.1:x/cb",
            "http://127.0.0.1.evil.example/cb",
            "http://127.0.0.1\\@evil.example/cb",
            "http://localhost:5/cb",
            "http://[::1]/cb",
            "javascript:alert(1)",
        ] {
            assert!(!is_allowed(uri, &allowed), "{uri}");
        }
    }

    #[test]
    fn a_script_uri_that_an_earlier_version_stored_is_not_allowed() {
        assert!(!is_allowed("javascript:alert(1)", &["javascript:alert(1)".into()]));
        assert!(is_allowed("com.example.app:/cb", &["com.example.app:/cb".into()]));
    }
}
