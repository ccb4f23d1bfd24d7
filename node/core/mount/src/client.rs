//! The details of the client's connection and HTTP request that engines can read.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine as _};

use crate::Context;

/// Request headers by lower-case name, as the core receives and forwards them.
pub type Headers = BTreeMap<String, Vec<String>>;

/// The details of a request beyond its path and body.
#[derive(Debug, Clone, Default)]
pub struct Client {
    /// The values of those [`Client::HEADERS`] that were sent.
    pub headers: BTreeMap<String, String>,
    /// Whether the method is HEAD.
    pub is_head: bool,
    /// The client's certificate chain in DER, leaf first.
    pub certificates: Vec<Vec<u8>>,
}

impl Client {
    /// The request headers that engines can read.
    pub const HEADERS: &[&str] = &["content-type", "if-modified-since", "if-none-match"];
}

/// The request headers that the gateway collects for the audit log and for plugins.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct HeaderSelection {
    /// Lower-case header names.
    pub names: Vec<String>,
    /// Whether it also collects every header that a plugin's mount could pass through.
    pub includes_passthrough: bool,
}

/// The source from which a [`Context`] reads the details of its client.
pub(crate) trait ClientSource: Sync {
    fn header(&self, name: &str) -> Option<&String>;
    fn is_head(&self) -> bool;
    fn certificates(&self) -> Vec<Vec<u8>>;
}

impl ClientSource for Client {
    fn header(&self, name: &str) -> Option<&String> {
        self.headers.get(name)
    }

    fn is_head(&self) -> bool {
        self.is_head
    }

    fn certificates(&self) -> Vec<Vec<u8>> {
        self.certificates.clone()
    }
}

impl<'a> Context<'a> {
    /// Attaches the details of the client's request.
    #[must_use]
    pub fn with_client(self, client: &'a Client) -> Self {
        Self { client: Some(client), ..self }
    }

    /// One of [`Client::HEADERS`]. The default content type, `application/json`, may be left out.
    pub fn header(&self, name: &str) -> Option<&'a str> {
        let name = Client::HEADERS.iter().find(|known| known.eq_ignore_ascii_case(name))?;
        self.client?.header(name).map(String::as_str)
    }

    /// Whether this is a HEAD request. See [`Endpoint::head`](crate::Endpoint::head).
    pub fn is_head(&self) -> bool {
        self.client.is_some_and(ClientSource::is_head)
    }

    /// The client's certificate chain in DER, leaf first; only for paths below `auth/`. The client has
    /// proved that it holds the leaf's key. **Nothing else is verified.**
    pub fn client_certificates(&self) -> Vec<Vec<u8>> {
        self.client.map(ClientSource::certificates).unwrap_or_default()
    }

    /// Decodes a path parameter in either base64 alphabet, such as the request of an OCSP GET.
    pub fn base64_param(&self, name: &str) -> Option<Vec<u8>> {
        let text = self.param(name).trim_end_matches('=').replace('_', "/").replace('-', "+");
        BASE64_STANDARD_NO_PAD.decode(text).ok()
    }
}
