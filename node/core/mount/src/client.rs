//! The details of the client's connection and HTTP request that engines can read.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD, Engine as _};

use crate::Context;

/// Request headers by lower-case name, as the core receives and forwards them.
pub type Headers = BTreeMap<String, Vec<String>>;

/// The details of a request beyond its path and body.
///
/// The method and the certificates travel among the [`Headers`] as pseudo-headers. As in HTTP/2, their
/// names start with a colon, so no client can send one.
#[derive(Debug, Clone, Default)]
pub struct Client {
    /// The values of those [`Client::HEADERS`] that were sent.
    pub headers: BTreeMap<String, String>,
    /// Whether the method is HEAD.
    pub is_head: bool,
    /// The client's certificate chain in DER, leaf first.
    pub certificates: Vec<Vec<u8>>,
}

const HEAD: &str = ":head";
const CERTIFICATES: &str = ":client-certificates";

impl Client {
    /// The request headers that engines can read.
    pub const HEADERS: &[&str] = &["content-type", "if-modified-since", "if-none-match"];

    /// In a list of headers to collect, stands for all that a plugin's mount could pass through.
    pub const ALL_HEADERS: &str = ":all";

    /// The client's certificate chain in these headers. See [`Context::client_certificates`].
    pub fn sent_certificates(headers: &Headers) -> Vec<Vec<u8>> {
        let encoded = headers.get(CERTIFICATES).into_iter().flatten();
        encoded.map_while(|text| BASE64_STANDARD.decode(text).ok()).collect()
    }

    /// Adds the details to a request's headers.
    pub fn add_to(self, mut headers: Headers) -> Headers {
        for (name, value) in self.headers {
            headers.entry(name).or_insert_with(|| vec![value]);
        }
        if self.is_head {
            headers.insert(HEAD.into(), vec![String::new()]);
        }
        if !self.certificates.is_empty() {
            let encoded = self.certificates.iter().map(|der| BASE64_STANDARD.encode(der));
            headers.insert(CERTIFICATES.into(), encoded.collect());
        }
        headers
    }

    /// Whether these are the headers of a HEAD request.
    pub fn sent_head(headers: &Headers) -> bool {
        headers.contains_key(HEAD)
    }
}

impl<'a> Context<'a> {
    /// Attaches the headers that [`Client::add_to`] returned.
    #[must_use]
    pub fn with_headers(self, headers: &'a Headers) -> Self {
        Self { headers: Some(headers), ..self }
    }

    /// One of [`Client::HEADERS`]. The default content type, `application/json`, may be left out.
    pub fn header(&self, name: &str) -> Option<&'a str> {
        let name = Client::HEADERS.iter().find(|known| known.eq_ignore_ascii_case(name))?;
        self.headers?.get(*name)?.first().map(String::as_str)
    }

    /// Whether this is a HEAD request. See [`Endpoint::head`](crate::Endpoint::head).
    pub fn is_head(&self) -> bool {
        self.headers.is_some_and(Client::sent_head)
    }

    /// The client's certificate chain in DER, leaf first; only for paths below `auth/`. The client has
    /// proved that it holds the leaf's key. **Nothing else is verified.**
    pub fn client_certificates(&self) -> Vec<Vec<u8>> {
        self.headers.map(Client::sent_certificates).unwrap_or_default()
    }

    /// Decodes a path parameter in either base64 alphabet, such as the request of an OCSP GET.
    pub fn base64_param(&self, name: &str) -> Option<Vec<u8>> {
        let text = self.param(name).trim_end_matches('=').replace('_', "/").replace('-', "+");
        BASE64_STANDARD_NO_PAD.decode(text).ok()
    }
}
