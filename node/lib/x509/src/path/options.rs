//! The deliberate differences between the validator's callers.

use crate::{Oid, oid};

/// The rules that depend on whose certificate is validated.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// The extended key usage that every certificate must allow.
    pub(super) purpose: Oid,
    /// Issuer names match regardless of string type, case and spaces, instead of byte by byte.
    pub(super) normalizes_names: bool,
    /// A CA's certificate for its own new key counts towards path lengths.
    pub(super) counts_rollovers: bool,
    /// Name constraints apply as [`ServerConstraints`](crate::ServerConstraints) describes, instead
    /// of as RFC 5280 does.
    pub(super) constrains_names_as_go: bool,
    /// An anchor without extensions, which predates version 3, is a CA.
    pub(super) trusts_version_1_anchors: bool,
    /// An anchor is refused for its encoding or for an unknown critical extension.
    pub(super) inspects_anchors: bool,
    /// Extensions that only inform, and Active Directory's application policies, may be critical.
    pub(super) knows_more_extensions: bool,
    /// Irregular alternative names, critical extensions and algorithm parameters are refused even
    /// if no rule reads them.
    pub(super) is_syntax_strict: bool,
    /// ML-DSA signatures are accepted.
    pub(super) accepts_ml_dsa: bool,
    /// The most signatures that are checked with anchors' keys.
    pub(super) anchor_signatures_max: usize,
}

impl Options {
    /// For a TLS server. It follows Go's `crypto/x509`, so servers that work with Vault work here.
    pub const SERVER: Self = Self {
        purpose: oid::SERVER_AUTH,
        normalizes_names: false,
        counts_rollovers: true,
        constrains_names_as_go: true,
        trusts_version_1_anchors: true,
        inspects_anchors: true,
        knows_more_extensions: false,
        is_syntax_strict: true,
        accepts_ml_dsa: true,
        anchor_signatures_max: 100,
    };

    /// For a client that logs in. It follows RFC 5280, as enterprise CAs expect.
    pub const CLIENT: Self = Self {
        purpose: oid::CLIENT_AUTH,
        normalizes_names: true,
        counts_rollovers: false,
        constrains_names_as_go: false,
        // A pinned version 1 client could otherwise issue certificates for any name.
        trusts_version_1_anchors: false,
        inspects_anchors: false,
        knows_more_extensions: true,
        is_syntax_strict: false,
        // CRLs and OCSP responses with such signatures cannot be verified.
        accepts_ml_dsa: false,
        // A login may try many roles.
        anchor_signatures_max: 900,
    };
}
