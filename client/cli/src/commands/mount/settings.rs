//! The settings of a mount, as flags and as JSON.

use clap::Args;
use serde_json::{Map, Value};

use crate::{Failure, values};

/// Flags that `enable` and `tune` share.
#[derive(Debug, Args)]
pub(super) struct Settings {
    /// Human-readable description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Default lease TTL, such as 1h
    #[arg(long, value_name = "DURATION")]
    default_lease_ttl: Option<String>,
    /// Maximum lease TTL, such as 24h
    #[arg(long, value_name = "DURATION")]
    max_lease_ttl: Option<String>,
    /// hidden, or unauth to list the mount for unauthenticated clients
    #[arg(long, value_name = "VISIBILITY")]
    listing_visibility: Option<String>,
    /// Request field that audit logs record without HMAC; can be repeated
    #[arg(long, value_name = "FIELD")]
    audit_non_hmac_request_keys: Vec<String>,
    /// Response field that audit logs record without HMAC; can be repeated
    #[arg(long, value_name = "FIELD")]
    audit_non_hmac_response_keys: Vec<String>,
    /// Request header to pass to the mount; can be repeated
    #[arg(long, value_name = "HEADER")]
    passthrough_request_headers: Vec<String>,
    /// Response header that the mount may set; can be repeated
    #[arg(long, value_name = "HEADER")]
    allowed_response_headers: Vec<String>,
    /// Name or UUID of a managed key that the mount may use; can be repeated
    #[arg(long, value_name = "KEY", value_delimiter = ',')]
    allowed_managed_keys: Vec<String>,
    /// Token type of an auth method: default-service, default-batch, service or batch
    #[arg(long, value_name = "TYPE")]
    token_type: Option<String>,
    /// Registered version of the plugin, or `latest`
    #[arg(long, value_name = "VERSION")]
    plugin_version: Option<String>,
    /// Mount option as key=value; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    options: Vec<String>,
    /// KV engine version: 1, or 2 for versioned secrets
    #[arg(long, value_name = "NUMBER")]
    version: Option<u8>,
}

impl Settings {
    pub(super) fn description(&self) -> Option<&str> {
        self.description.as_deref()
    }

    /// The `config` object of `enable`, which `tune` sends at the top level.
    pub(super) fn config(&self) -> Map<String, Value> {
        let strings = [
            ("default_lease_ttl", &self.default_lease_ttl),
            ("max_lease_ttl", &self.max_lease_ttl),
            ("listing_visibility", &self.listing_visibility),
            ("token_type", &self.token_type),
            ("plugin_version", &self.plugin_version),
        ];
        let lists = [
            ("audit_non_hmac_request_keys", &self.audit_non_hmac_request_keys),
            ("audit_non_hmac_response_keys", &self.audit_non_hmac_response_keys),
            ("passthrough_request_headers", &self.passthrough_request_headers),
            ("allowed_response_headers", &self.allowed_response_headers),
            ("allowed_managed_keys", &self.allowed_managed_keys),
        ];
        let given = |text: &Option<String>| text.as_deref().map(Value::from);
        let named = |list: &Vec<String>| (!list.is_empty()).then(|| Value::from(list.clone()));
        let strings = strings.into_iter().filter_map(|(key, text)| Some((key, given(text)?)));
        let lists = lists.into_iter().filter_map(|(key, list)| Some((key, named(list)?)));
        strings.chain(lists).map(|(key, value)| (key.to_owned(), value)).collect()
    }

    /// The `options` object; `None` if it is empty.
    pub(super) fn options(&self) -> Result<Option<Value>, Failure> {
        let mut options = values::pairs(&self.options)?;
        if let Some(version) = self.version {
            options.insert("version".into(), version.to_string().into());
        }
        Ok((!options.is_empty()).then_some(Value::Object(options)))
    }
}
