//! Signed tokens (RFC 7515) and the public keys that verify them (RFC 7517). No I/O and no clock.

mod algorithm;
mod key;
mod token;

pub(crate) use algorithm::Algorithm;
pub use key::Key;
pub use token::Token;

use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

/// Writes no padding, and accepts the padding that some issuers add.
pub(crate) const BASE64URL: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::URL_SAFE,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);
