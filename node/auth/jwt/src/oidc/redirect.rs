//! Redirect URIs. They are compared as text, because the provider and the browser may parse a URL
//! differently from any parser here.

/// Whether `uri` is `allowed`, apart from the case of its scheme and host, and a loopback host's port
/// (RFC 8252, section 7.3).
pub(super) fn matches(allowed: &str, uri: &str) -> bool {
    let ((allowed_origin, allowed_rest), (origin, rest)) = (split(allowed), split(uri));
    conclave_mount::redirect_uri::is_safe(uri)
        && allowed_origin.eq_ignore_ascii_case(origin)
        && allowed_rest == rest
}

/// Removes the query parameter `namespace` and returns its value.
pub(super) fn take_namespace(uri: &str) -> (String, Option<String>) {
    let Some((base, query)) = uri.split_once('?') else { return (uri.to_owned(), None) };
    let (named, others): (Vec<_>, Vec<_>) =
        query.split('&').partition(|pair| pair.starts_with("namespace="));
    let namespace =
        named.first().and_then(|pair| url::form_urlencoded::parse(pair.as_bytes()).next());
    let uri =
        if others.is_empty() { base.to_owned() } else { format!("{base}?{}", others.join("&")) };
    (uri, namespace.map(|(_, value)| value.into_owned()).filter(|value| !value.is_empty()))
}

/// The origin without a loopback port, and the rest.
fn split(uri: &str) -> (&str, &str) {
    let Some(host_start) = uri.find("://").map(|at| at + 3) else { return ("", uri) };
    let end = uri[host_start..].find(['/', '?', '#']).map_or(uri.len(), |at| host_start + at);
    let (origin, rest) = uri.split_at(end);
    match origin[host_start..].rsplit_once(':') {
        Some((host @ ("localhost" | "127.0.0.1" | "[::1]"), port)) if is_port(port) => {
            (&origin[..host_start + host.len()], rest)
        }
        _ => (origin, rest),
    }
}

fn is_port(text: &str) -> bool {
    text.len() <= 5 && text.bytes().all(|byte| byte.is_ascii_digit())
}
