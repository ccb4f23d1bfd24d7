//! Custom response headers from a listener's configuration.

use std::cmp::Reverse;
use std::ops::RangeInclusive;

use http::{HeaderName, HeaderValue, Response};

/// Headers, each for a range of status codes. If two have the same name, the narrower range wins.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResponseHeaders(Vec<(RangeInclusive<u16>, HeaderName, HeaderValue)>);

impl ResponseHeaders {
    /// Sets a header on responses with these status codes, replacing any of the same name.
    pub fn add(&mut self, codes: RangeInclusive<u16>, name: HeaderName, value: HeaderValue) {
        self.0.push((codes, name, value));
        self.0.sort_by_key(|(codes, ..)| Reverse(codes.len()));
    }

    pub(crate) fn apply<B>(&self, response: &mut Response<B>) {
        for (codes, name, value) in &self.0 {
            if codes.contains(&response.status().as_u16()) {
                response.headers_mut().insert(name, value.clone());
            }
        }
    }
}
