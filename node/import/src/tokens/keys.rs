//! The keys that verify the long `hvs.` form of tokens, and wrapping tokens in JWT form.

use conclave_kernel::tokens::import;

use crate::{Fields, Namespace, Result};

const ENVELOPE_KEY: &str = "index-header-hmac-key";

/// The length of a P-521 coordinate.
const COORDINATE_BYTES: usize = 66;

pub(super) fn import(root: &Namespace) -> Result {
    let source = root.source.mounted("core/", "auth/token/");
    source.object(ENVELOPE_KEY, || {
        let Some(key) = source.get_raw(ENVELOPE_KEY)? else { return Ok(()) };
        root.transact(move |_, tx, _| import::envelope_key(tx, &key))
    })?;
    source.one("wrapping/jwtkey", |key| {
        // Conclave only verifies with this key.
        key.ignore(&["type", "d"]);
        let point = [&[4][..], &coordinate(key, "x")?, &coordinate(key, "y")?].concat();
        root.transact(move |_, tx, _| import::wrapping_key(tx, &point))
    })
}

/// Converts a JSON integer to big-endian bytes.
fn coordinate(key: &Fields, name: &str) -> Result<[u8; COORDINATE_BYTES]> {
    let mut bytes = [0; COORDINATE_BYTES];
    for digit in key.raw(name).ok_or_else(|| key.malformed(name))?.chars() {
        let mut carry = digit.to_digit(10).ok_or_else(|| key.malformed(name))?;
        for byte in bytes.iter_mut().rev() {
            let sum = u32::from(*byte) * 10 + carry;
            (*byte, carry) = (sum.to_le_bytes()[0], sum >> 8);
        }
        if carry > 0 {
            return Err(key.malformed(name));
        }
    }
    Ok(bytes)
}
