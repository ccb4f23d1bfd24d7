//! Estimates the memory that a response takes once it is parsed.
//!
//! Its size says little: 4 MiB of `{"":0},` become 400 MiB of maps.

/// The memory for the structure of a JSON or XML document, in addition to its text. It errs upwards.
pub(crate) fn structure_bytes(body: &[u8]) -> usize {
    let (mut total, mut in_string, mut is_escaped) = (0, false, false);
    for byte in body {
        total += match byte {
            // XML has other rules for quotes, so they must not hide an element.
            b'<' => ELEMENT_BYTES,
            b'{' if !in_string => OBJECT_BYTES,
            b'[' | b':' if !in_string => MEMBER_BYTES,
            b',' if !in_string => VALUE_BYTES,
            _ => 0,
        };
        in_string ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
    }
    total
}

/// A leaf of a `BTreeMap<String, Value>`.
const OBJECT_BYTES: usize = 640;
/// A key with its value, or the first allocation of an array.
const MEMBER_BYTES: usize = 128;
/// A `Value` in an array that has just doubled.
const VALUE_BYTES: usize = 64;
const ELEMENT_BYTES: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn punctuation_counts_only_outside_strings() {
        let object = OBJECT_BYTES + MEMBER_BYTES;
        assert_eq!(structure_bytes(br#"{"a{[,": "\":{"}"#), object);
        assert_eq!(structure_bytes(br#"{"\\": {"b": 1}}"#), 2 * object);
        assert_eq!(structure_bytes(br#"<a>"<b/>"#), 2 * ELEMENT_BYTES);
    }
}
