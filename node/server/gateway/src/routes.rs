//! The paths that are not answered as all others are. HTTP acts on it; gRPC tells its clients of it.

/// Whether HTTP answers at `path` outside the envelope, unless the answer is wrapped.
pub(crate) fn is_bare(path: &str, asks_for_help: bool) -> bool {
    DIRECT_ROUTES.contains(&path) || is_of_keys(path) || is_document(path, asks_for_help)
}

/// Whether the answer is help, the document about all paths, or what is read by a standard.
pub(crate) fn is_document(path: &str, asks_for_help: bool) -> bool {
    asks_for_help || path == "sys/internal/specs/openapi" || Endpoint::at(path).is_some()
}

/// Whether a path is a step of what holders of shares do together.
pub(crate) fn is_of_keys(path: &str) -> bool {
    KEY_ROUTES.contains(&path)
}

/// A place of OpenID Connect or OAuth 2.0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Endpoint {
    /// What a verifier or an application needs to know.
    Discovery,
    /// Public keys.
    KeySet,
    /// Whether an identity token is good.
    Introspection,
    /// OpenID Connect Core §3.1.2.
    Authorization,
    /// §3.1.3.
    Token,
    /// §5.3.
    UserInfo,
}

impl Endpoint {
    /// The one at this path, if it is one.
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

/// Answered by the node itself, mostly without a token and outside the envelope.
pub(crate) const DIRECT_ROUTES: [&str; 7] = [
    "sys/health",
    "sys/seal-status",
    "sys/leader",
    "sys/init",
    "sys/unseal",
    "sys/storage/raft/join",
    "sys/metrics",
];

const KEY_ROUTES: [&str; 8] = [
    "sys/generate-root/attempt",
    "sys/generate-root/update",
    "sys/rekey/init",
    "sys/rekey/update",
    "sys/rekey/verify",
    "sys/rekey-recovery-key/init",
    "sys/rekey-recovery-key/update",
    "sys/rekey-recovery-key/verify",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_told_from_what_is_beside_them() {
        for (path, expected) in [
            ("identity/oidc/.well-known/openid-configuration", Some(Endpoint::Discovery)),
            ("identity/oidc/provider/a/.well-known/keys", Some(Endpoint::KeySet)),
            ("identity/oidc/introspect", Some(Endpoint::Introspection)),
            ("identity/oidc/provider/a/token", Some(Endpoint::Token)),
            ("identity/oidc/provider/token", None),
            ("identity/oidc/provider/a", None),
            ("identity/oidc/provider/a/introspect", None),
            ("identity/oidc/token/a", None),
            ("identity/oidc/authorize", None),
            ("secret/identity/oidc/introspect", None),
        ] {
            assert_eq!(Endpoint::at(path), expected, "{path}");
        }
    }
}
