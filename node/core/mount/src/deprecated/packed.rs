//! Released methods that work on the [`packed`] form.

use std::borrow::Cow;

use bytes::Bytes;

use crate::client::ClientSource;
use crate::{Client, Context, Headers, HttpHead, packed};

#[doc(hidden)]
impl Client {
    #[deprecated = "use `HeaderSelection::includes_passthrough`"]
    pub const ALL_HEADERS: &str = packed::ALL_HEADERS;

    #[deprecated = "use the field `certificates`"]
    pub fn sent_certificates(headers: &Headers) -> Vec<Vec<u8>> {
        headers.certificates()
    }

    #[deprecated = "use the field `is_head`"]
    pub fn sent_head(headers: &Headers) -> bool {
        headers.is_head()
    }

    #[deprecated = "use `ClientRequest::details`"]
    pub fn add_to(self, mut headers: Headers) -> Headers {
        packed::put_client(&self, &mut headers);
        headers
    }
}

#[doc(hidden)]
impl<'a> Context<'a> {
    #[deprecated = "use `with_client`"]
    #[must_use]
    pub fn with_headers(self, headers: &'a Headers) -> Self {
        Self { client: Some(headers), ..self }
    }
}

impl ClientSource for Headers {
    fn header(&self, name: &str) -> Option<&String> {
        self.get(name)?.first()
    }

    fn is_head(&self) -> bool {
        packed::client(self).is_head
    }

    fn certificates(&self) -> Vec<Vec<u8>> {
        packed::client(self).certificates
    }
}

#[doc(hidden)]
impl HttpHead {
    #[deprecated = "use `ErrorReply::head`"]
    pub fn to_error_data(&self) -> Bytes {
        serde_json::to_vec(self).unwrap_or_default().into()
    }

    #[deprecated = "use `ErrorReply::head`"]
    pub fn from_error_data(data: &[u8]) -> Option<Self> {
        packed::error_head(data)
    }

    #[deprecated = "use `Reply::head`"]
    pub fn append_to(&self, mount_type: &mut Cow<'static, str>) {
        packed::put_head(self, mount_type);
    }

    #[deprecated = "use `Reply::head`"]
    pub fn take_from(mount_type: &mut Cow<'static, str>) -> Option<Self> {
        packed::take_head(mount_type)
    }
}
