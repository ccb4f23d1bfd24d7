//! Headers that a listener's configuration adds to HTTP answers.

use std::cmp::Reverse;
use std::ops::RangeInclusive;

use http::{HeaderName, HeaderValue, Response};

/// Headers, each for some status codes. Of two with one name, that for fewer codes counts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResponseHeaders(Vec<(RangeInclusive<u16>, HeaderName, HeaderValue)>);

impl ResponseHeaders {
    /// Answers with one of these codes carry this header, in place of their own of that name.
    pub fn add(&mut self, codes: RangeInclusive<u16>, name: HeaderName, value: HeaderValue) {
        self.0.push((codes, name, value));
        self.0.sort_by_key(|(codes, ..)| Reverse(codes.len()));
    }

    pub(crate) fn mark<B>(&self, answer: &mut Response<B>) {
        for (codes, name, value) in &self.0 {
            if codes.contains(&answer.status().as_u16()) {
                answer.headers_mut().insert(name, value.clone());
            }
        }
    }
}
