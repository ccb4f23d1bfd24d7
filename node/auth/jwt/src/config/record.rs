//! The stored configuration.

use prost::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The row `config`. Tags are never reused. It has no `Debug`, because it holds the client secret.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct ConfigRecord {
    #[prost(string, tag = "1")]
    pub(crate) discovery_url: String,
    #[prost(string, tag = "2")]
    pub(crate) discovery_ca_pem: String,
    #[prost(string, tag = "3")]
    pub(crate) client_id: String,
    #[prost(string, tag = "4")]
    pub(crate) client_secret: String,
    #[prost(string, tag = "5")]
    pub(crate) response_mode: String,
    #[prost(string, repeated, tag = "6")]
    pub(crate) response_types: Vec<String>,
    #[prost(string, tag = "7")]
    pub(crate) jwks_url: String,
    #[prost(string, tag = "8")]
    pub(crate) jwks_ca_pem: String,
    #[prost(message, repeated, tag = "9")]
    pub(crate) jwks_pairs: Vec<JwksPair>,
    /// PEM, as it was written.
    #[prost(string, repeated, tag = "10")]
    pub(crate) public_keys: Vec<String>,
    /// Empty allows every supported algorithm.
    #[prost(string, repeated, tag = "11")]
    pub(crate) algorithms: Vec<String>,
    #[prost(string, tag = "12")]
    pub(crate) bound_issuer: String,
    #[prost(string, tag = "13")]
    pub(crate) default_role: String,
    /// A JSON object, or empty.
    #[prost(string, tag = "14")]
    pub(crate) provider_config: String,
    #[prost(bool, tag = "15")]
    pub(crate) namespace_in_state: bool,
    #[prost(string, repeated, tag = "16")]
    pub(crate) critical_extensions: Vec<String>,
}

/// A JWKS URL and the CA certificates for it.
#[derive(Clone, PartialEq, Message, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct JwksPair {
    /// URL of a JSON Web Key Set.
    #[prost(string, tag = "1")]
    pub(crate) jwks_url: String,
    /// CA certificates in PEM format; the system's by default.
    #[prost(string, optional, tag = "2")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) jwks_ca_pem: Option<String>,
}

impl ConfigRecord {
    /// Whether the browser returns the ID token itself instead of an authorization code.
    pub(crate) fn is_implicit(&self) -> bool {
        self.response_types.iter().any(|kind| kind == "id_token")
    }
}
