//! What a listener's configuration adds to its responses: custom headers, and the edition.

use std::cmp::Reverse;
use std::ops::RangeInclusive;

use http::{HeaderName, HeaderValue, Response};

/// Headers, each for a range of status codes. If two have the same name, the narrower range wins.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResponseHeaders {
    headers: Vec<(RangeInclusive<u16>, HeaderName, HeaderValue)>,
    pub(crate) reports_enterprise: bool,
}

impl ResponseHeaders {
    /// Sets a header on responses with these status codes, replacing any of the same name.
    pub fn add(&mut self, codes: RangeInclusive<u16>, name: HeaderName, value: HeaderValue) {
        self.headers.push((codes, name, value));
        self.headers.sort_by_key(|(codes, ..)| Reverse(codes.len()));
    }

    /// Makes status responses report the version of Vault Enterprise, such as `1.21.0+ent`.
    pub fn report_enterprise(&mut self) {
        self.reports_enterprise = true;
    }

    pub(crate) fn apply<B>(&self, response: &mut Response<B>) {
        for (codes, name, value) in &self.headers {
            if codes.contains(&response.status().as_u16()) {
                response.headers_mut().insert(name, value.clone());
            }
        }
    }
}
