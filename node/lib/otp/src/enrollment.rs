//! Keys as authenticator apps exchange them: base32, in an `otpauth://` URL.

use data_encoding::BASE32_NOPAD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use zeroize::Zeroizing;

use crate::Totp;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const ESCAPED_IN_ACCOUNT: &AsciiSet = &ESCAPED.remove(b'@');

impl Totp {
    /// The URL that enrolls `key` in an authenticator app.
    pub fn url(self, issuer: &str, account: &str, key: &[u8]) -> Zeroizing<String> {
        let issuer = utf8_percent_encode(issuer, ESCAPED);
        let account = utf8_percent_encode(account, ESCAPED_IN_ACCOUNT);
        let (algorithm, digits, period) = (self.algorithm.name(), self.digits, self.period_s);
        let mut url = Zeroizing::new(format!(
            "otpauth://totp/{issuer}:{account}?algorithm={algorithm}&digits={digits}\
             &issuer={issuer}&period={period}&secret="
        ));
        BASE32_NOPAD.encode_append(key, &mut url);
        url
    }
}

/// Decodes a base32 key as sites display it: in either case, grouped, with or without padding.
pub fn decode_key(text: &str) -> Option<Vec<u8>> {
    let mut lenient = BASE32_NOPAD.specification();
    lenient.ignore.push_str(" \t\r\n-=");
    // Some sites generate random characters instead of encoding random bytes.
    lenient.check_trailing_bits = false;
    let text = Zeroizing::new(text.trim_start_matches('\u{feff}').to_ascii_uppercase());
    lenient.encoding().ok()?.decode(text.as_bytes()).ok().filter(|key| !key.is_empty())
}
