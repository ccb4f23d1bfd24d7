//! Classifies the paths that need special handling. HTTP applies the result, and gRPC reports it in
//! `LogicalResponse.bare`.

/// Whether the HTTP response at `path` has no envelope, unless it is wrapped.
pub(crate) fn is_bare(path: &str, is_help: bool) -> bool {
    DIRECT_ROUTES.contains(&path) || is_key_ceremony(path) || is_document(path, is_help)
}

/// Whether the response is help, the OpenAPI document or an OIDC response.
pub(crate) fn is_document(path: &str, is_help: bool) -> bool {
    is_help || path == "sys/internal/specs/openapi" || OidcEndpoint::at(path).is_some()
}

/// Whether the path is a step of root token generation, rekeying or a forced promotion.
pub(crate) fn is_key_ceremony(path: &str) -> bool {
    KEY_CEREMONY_ROUTES.contains(&path)
}

/// An OpenID Connect or OAuth 2.0 endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OidcEndpoint {
    /// The discovery document.
    Discovery,
    /// The JSON Web Key Set.
    KeySet,
    /// Introspection of identity tokens.
    Introspection,
    /// OpenID Connect Core §3.1.2.
    Authorization,
    /// OpenID Connect Core §3.1.3.
    Token,
    /// OpenID Connect Core §5.3.
    UserInfo,
}

impl OidcEndpoint {
    /// The endpoint at this path, if any.
    pub(crate) fn at(path: &str) -> Option<Self> {
        let rest = path.strip_prefix("identity/oidc/")?;
        let of_provider = rest.strip_prefix("provider/").and_then(|rest| rest.split_once('/'));
        match (of_provider, rest) {
            (Some((_, ".well-known/openid-configuration")), _)
            | (
                None,
                ".well-known/openid-configuration" | "plugins/.well-known/openid-configuration",
            ) => Some(Self::Discovery),
            (Some((_, ".well-known/keys")), _)
            | (None, ".well-known/keys" | "plugins/.well-known/keys") => Some(Self::KeySet),
            (None, "introspect") => Some(Self::Introspection),
            (Some((_, "authorize")), _) => Some(Self::Authorization),
            (Some((_, "token")), _) => Some(Self::Token),
            (Some((_, "userinfo")), _) => Some(Self::UserInfo),
            _ => None,
        }
    }
}

/// The routes that the node serves itself, without the envelope and mostly without a token.
pub(crate) const DIRECT_ROUTES: [&str; 9] = [
    "sys/health",
    "sys/seal-status",
    "sys/leader",
    "sys/tls",
    "sys/tls/ca",
    "sys/init",
    "sys/unseal",
    "sys/storage/raft/join",
    "sys/metrics",
];

const KEY_CEREMONY_ROUTES: [&str; 9] = [
    "sys/generate-root/attempt",
    "sys/generate-root/update",
    "sys/rekey/init",
    "sys/rekey/update",
    "sys/rekey/verify",
    "sys/rekey-recovery-key/init",
    "sys/rekey-recovery-key/update",
    "sys/rekey-recovery-key/verify",
    "sys/storage/raft/region/promote",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oidc_endpoints_are_distinguished_from_similar_paths() {
        for (path, expected) in [
            ("identity/oidc/.well-known/openid-configuration", Some(OidcEndpoint::Discovery)),
            ("identity/oidc/provider/a/.well-known/keys", Some(OidcEndpoint::KeySet)),
            ("identity/oidc/introspect", Some(OidcEndpoint::Introspection)),
            ("identity/oidc/provider/a/token", Some(OidcEndpoint::Token)),
            ("identity/oidc/provider/token", None),
            ("identity/oidc/provider/a", None),
            ("identity/oidc/provider/a/introspect", None),
            ("identity/oidc/token/a", None),
            ("identity/oidc/authorize", None),
            ("secret/identity/oidc/introspect", None),
        ] {
            assert_eq!(OidcEndpoint::at(path), expected, "{path}");
        }
    }
}
