//! Tests against the examples of the RFCs and the output of another implementation.

mod signing;
#[cfg(feature = "pem")]
mod verifying;
