//! The URL-safe base64 alphabet without padding (RFC 7515, section 2).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

use crate::Error;

/// Encodes without padding.
pub fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

/// Decodes strictly, so that a value has only one encoding.
///
/// # Errors
/// [`Error::Base64`], also if the input is padded.
pub fn decode(encoded: &str) -> Result<Vec<u8>, Error> {
    URL_SAFE_NO_PAD.decode(encoded).map_err(|_| Error::Base64)
}

/// Also accepts the padding that some issuers add.
pub(crate) fn decode_lenient(encoded: &str) -> Option<Vec<u8>> {
    OPTIONAL_PADDING.decode(encoded).ok()
}

const OPTIONAL_PADDING: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::URL_SAFE,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);
