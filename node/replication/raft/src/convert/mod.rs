//! Conversions between openraft's types and the `conclave.v1` protobuf messages.
//!
//! Only the messages are stored or sent. [`encode`] cannot fail. [`decode`] handles untrusted input
//! from disk and peers, and never panics.

pub(crate) mod decode;
pub(crate) mod encode;
#[cfg(feature = "fuzz")]
pub mod round_trip;

#[cfg(test)]
mod tests;
