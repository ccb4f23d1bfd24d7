//! The status and headers that a plugin sets on an error or on an enveloped response.
//!
//! Errors and responses have no field for them. They travel to the gateway in an error's data, or
//! after a response's mount type, so forwarding needs no special case.

use std::borrow::Cow;

use bytes::Bytes;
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

impl HttpHead {
    /// Encodes it as the data of an error.
    pub fn to_error_data(&self) -> Bytes {
        serde_json::to_vec(self).unwrap_or_default().into()
    }

    /// Decodes the result of [`Self::to_error_data`]; `None` for any other data.
    pub fn from_error_data(data: &[u8]) -> Option<Self> {
        serde_json::from_slice(data).ok()
    }

    /// Appends it to a mount type.
    pub fn append_to(&self, mount_type: &mut Cow<'static, str>) {
        let encoded = serde_json::to_string(self).unwrap_or_default();
        *mount_type = format!("{mount_type}\n{encoded}").into();
    }

    /// Removes what [`Self::append_to`] has appended.
    pub fn take_from(mount_type: &mut Cow<'static, str>) -> Option<Self> {
        let (kind, encoded) = mount_type.split_once('\n')?;
        let head = serde_json::from_str(encoded).ok();
        *mount_type = kind.to_owned().into();
        head
    }
}
