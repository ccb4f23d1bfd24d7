//! A managed key's fields, which an API caller wrote.

use conclave_cloud::{Cloud, escape};
use conclave_signer::internal::DeviceSettings;

/// Reads and checks fields. Errors name the field, and never quote its value.
pub(crate) struct Fields<'a> {
    pub(crate) settings: &'a DeviceSettings<'a>,
    /// Outside the root namespace, it has no environment and no metadata service.
    pub(crate) cloud: Cloud,
}

impl<'a> Fields<'a> {
    pub(super) fn new(settings: &'a DeviceSettings<'a>) -> Self {
        let cloud = Cloud::new(settings.network.clone(), settings.ports.clone());
        let is_root = settings.namespace_path.is_empty();
        Self { settings, cloud: if is_root { cloud } else { cloud.with_environment([]) } }
    }

    /// A field; empty if it is not set.
    pub(crate) fn get(&self, field: &str) -> &'a str {
        self.settings.get(field).trim()
    }

    pub(crate) fn optional(&self, field: &str) -> Option<&'a str> {
        Some(self.get(field)).filter(|value| !value.is_empty())
    }

    pub(crate) fn required(&self, field: &str) -> Result<&'a str, String> {
        self.optional(field).ok_or_else(|| format!("'{field}' is required"))
    }

    /// A required field, encoded as one segment of a URL's path.
    pub(crate) fn segment(&self, field: &str) -> Result<String, String> {
        Self::encode(field, self.required(field)?)
    }

    /// Encodes `text`, which is part of `field`, as one segment of a URL's path.
    pub(crate) fn encode(field: &str, text: &str) -> Result<String, String> {
        match text {
            "" | "." | ".." => {
                Err(format!("'{field}' must not have an empty, `.` or `..` segment"))
            }
            text => Ok(escape(text)),
        }
    }

    /// A number. Zero selects the default, as a missing field does.
    pub(crate) fn number(&self, field: &str) -> Result<Option<u32>, String> {
        let number = self.optional(field).map(str::parse::<u32>).transpose();
        let number = number.map_err(|_| format!("'{field}' must be a number"))?;
        Ok(number.filter(|number| *number > 0))
    }

    /// A base URL without a trailing slash. The default scheme is HTTPS.
    pub(crate) fn url(&self, field: &str) -> Result<Option<String>, String> {
        let Some(text) = self.optional(field) else { return Ok(None) };
        let scheme = if text.contains("://") { "" } else { "https://" };
        let url = format!("{scheme}{}", text.trim_end_matches('/'));
        match url.parse::<http::Uri>().as_ref().map(http::Uri::scheme_str) {
            Ok(Some("http" | "https")) if !url.contains(['@', '?', '#']) => Ok(Some(url)),
            _ => Err(format!("'{field}' must be an HTTP or HTTPS URL without a user or query")),
        }
    }

    /// Checks that the node's credentials may stand in for those in `field`. They serve only the root
    /// namespace, and never go to an address from a request.
    pub(crate) fn allow_node_credentials(&self, field: &str) -> Result<(), String> {
        if !self.settings.namespace_path.is_empty() {
            return Err(format!(
                "set {field}; only the root namespace may use the node's credentials"
            ));
        }
        match self.optional("endpoint") {
            Some(_) => {
                Err(format!("'endpoint' cannot be used with the node's credentials; set {field}"))
            }
            None => Ok(()),
        }
    }
}

/// Whether `text` can be one label of a host name.
pub(crate) fn is_host_label(text: &str) -> bool {
    (1..=63).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}
