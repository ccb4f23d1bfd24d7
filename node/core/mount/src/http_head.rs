//! The status and headers that a plugin sets on an error or on an enveloped response.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Overrides of an HTTP response's status and headers.
#[derive(Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HttpHead {
    /// Replaces the status.
    #[serde(rename = "http_status_code")]
    pub status: Option<u16>,
    /// Lower-case names, with their values.
    #[serde(rename = "http_headers")]
    pub headers: Vec<(String, String)>,
}

/// Omits the headers, which may be secret.
impl fmt::Debug for HttpHead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpHead").field("status", &self.status).finish_non_exhaustive()
    }
}
