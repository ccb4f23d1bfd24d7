//! The borrowed contents of an audit record. The types hold secrets, so they lack `Debug`. Empty
//! strings, zeros and `false` are omitted from the line.

use std::collections::BTreeMap;

use crate::{FieldCache, HeaderRules};

/// The audit record of a request.
#[derive(Clone, Copy, Default)]
pub struct Record<'a> {
    /// Milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The caller, if authenticated.
    pub auth: Option<AuthPart<'a>>,
    /// The request.
    pub request: RequestPart<'a>,
    /// The error message, which contains no secrets.
    pub error: &'a str,
    /// A fixed keyword for an event that needs investigation.
    pub alarm: &'a str,
    /// The node that forwarded the request.
    pub forwarded_from: &'a str,
    /// Caches the fields shared by the records of one request, which may differ only in time, error
    /// and alarm.
    pub told: Option<&'a FieldCache>,
}

/// A token.
#[derive(Clone, Copy, Default)]
pub struct TokenPart<'a> {
    /// The token, which is logged as a hash.
    pub text: &'a str,
    /// Hashed unless the device has `hmac_accessor = false`.
    pub accessor: &'a str,
    /// A one-way hash of `text`, used as a cache key.
    pub hash: Option<[u8; 32]>,
}

/// A token and its identity.
#[derive(Clone, Copy, Default)]
pub struct AuthPart<'a> {
    /// The token.
    pub token: TokenPart<'a>,
    /// The token's display name.
    pub display_name: &'a str,
    /// All policies.
    pub policies: &'a [String],
    /// The policies attached to the token.
    pub token_policies: &'a [String],
    /// The policies of its entity and groups.
    pub identity_policies: &'a [String],
    /// Whether `default` is left out.
    pub no_default_policy: bool,
    /// Token metadata, which must contain no secrets.
    pub metadata: Option<&'a BTreeMap<String, String>>,
    /// The use limit; 0 for unlimited.
    pub num_uses: u64,
    /// The number of uses left.
    pub remaining_uses: u64,
    /// The entity.
    pub entity_id: &'a str,
    /// Whether this request created the entity.
    pub entity_created: bool,
    /// `service` or `batch`.
    pub token_type: &'a str,
    /// The token's TTL in seconds.
    pub token_ttl_s: u64,
    /// Milliseconds since the Unix epoch; 0 if unknown.
    pub token_issue_time_ms: u64,
    /// The authorization result, if evaluated.
    pub policy_results: Option<PolicyResults<'a>>,
}

/// An authorization result.
#[derive(Clone, Copy)]
pub struct PolicyResults<'a> {
    /// Whether the request may run.
    pub allowed: bool,
    /// The policies that allowed it.
    pub granting_policies: &'a [GrantingPolicy],
}

/// A policy that allowed a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrantingPolicy {
    /// The policy name.
    pub name: String,
    /// The policy's namespace.
    pub namespace_id: String,
    /// The policy type: `acl`.
    pub kind: &'static str,
}

/// The request fields of a record.
#[derive(Clone, Copy, Default)]
pub struct RequestPart<'a> {
    /// The unique request ID, which the response record repeats.
    pub id: &'a str,
    /// The entity ID, or a substitute for a token without one.
    pub client_id: &'a str,
    /// `Operation::name`, `create` or `help`.
    pub operation: &'a str,
    /// The mount that serves the path.
    pub mount: MountPart<'a>,
    /// The client's token.
    pub token: TokenPart<'a>,
    /// The request's namespace.
    pub namespace: NamespacePart<'a>,
    /// The canonical path.
    pub path: &'a str,
    /// The raw body, which may be empty or not JSON.
    pub body: &'a [u8],
    /// The query parameters, logged as the data if there is no body.
    pub query: Option<&'a BTreeMap<String, String>>,
    /// The client's address.
    pub remote_address: &'a str,
    /// The client's port.
    pub remote_port: u16,
    /// The wrapping TTL in seconds; 0 for no wrapping.
    pub wrap_ttl_s: u64,
    /// The client's headers.
    pub headers: Option<&'a BTreeMap<String, Vec<String>>>,
    /// The headers to log.
    pub header_rules: Option<&'a HeaderRules>,
    /// The serial number of the client certificate.
    pub client_certificate_serial_number: &'a str,
}

/// A mount.
#[derive(Clone, Copy, Default)]
pub struct MountPart<'a> {
    /// The mount path, with a trailing slash.
    pub point: &'a str,
    /// The mount type, such as `kv` or `userpass`.
    pub kind: &'a str,
    /// The mount accessor, such as `kv_1a2b3c4d`.
    pub accessor: &'a str,
    /// `secret` or `auth`.
    pub class: &'a str,
    /// Top-level fields of a request that stay readable: `audit_non_hmac_request_keys`.
    pub readable_request_keys: &'a [String],
    /// The same for the response: `audit_non_hmac_response_keys`.
    pub readable_response_keys: &'a [String],
}

/// A namespace.
#[derive(Clone, Copy, Default)]
pub struct NamespacePart<'a> {
    /// The namespace ID, or `root`.
    pub id: &'a str,
    /// The path with a trailing slash; empty for the root namespace.
    pub path: &'a str,
}

/// The response fields of a record.
#[derive(Clone, Copy, Default)]
pub struct ResponsePart<'a> {
    /// The issued token.
    pub auth: Option<AuthPart<'a>>,
    /// The JSON data, or empty.
    pub data: &'a [u8],
    /// The ID of the issued lease.
    pub lease_id: &'a str,
    /// Warnings, which contain no secrets.
    pub warnings: &'a [String],
    /// The redirect target.
    pub redirect: &'a str,
    /// The wrapping information.
    pub wrap: Option<WrapPart<'a>>,
}

/// A wrapped response.
#[derive(Clone, Copy, Default)]
pub struct WrapPart<'a> {
    /// The wrapping TTL in seconds.
    pub ttl_s: u64,
    /// The wrapping token, which is logged as a hash.
    pub token: &'a str,
    /// The wrapping token's accessor.
    pub accessor: &'a str,
    /// The creation time, as returned to the caller.
    pub creation_time: &'a str,
    /// The path of the wrapped request.
    pub creation_path: &'a str,
    /// The accessor of the wrapped token, if any.
    pub wrapped_accessor: &'a str,
}
