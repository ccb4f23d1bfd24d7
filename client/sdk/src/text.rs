//! Decodes text files in UTF-8 or UTF-16.

/// Decodes a text file in UTF-8 or UTF-16 and removes its byte order mark.
///
/// Windows tools write both encodings, so use this for token, policy and certificate files.
/// Returns `None` if the bytes are neither.
///
/// ```
/// assert_eq!(conclave_sdk::decode_text(b"\xff\xfeo\0k\0").as_deref(), Some("ok"));
/// ```
pub fn decode_text(bytes: &[u8]) -> Option<String> {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let (pairs, []) = bytes.as_chunks::<2>() else { return None };
        char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<String, _>>().ok()
    };
    // Without a mark, UTF-16 shows in the zero byte of a first ASCII character.
    let text = match bytes {
        [0xff, 0xfe, ..] | [1..=255, 0, ..] => utf16(u16::from_le_bytes)?,
        [0xfe, 0xff, ..] | [0, 1..=255, ..] => utf16(u16::from_be_bytes)?,
        _ => String::from_utf8(bytes.to_vec()).ok()?,
    };
    Some(text.trim_start_matches('\u{feff}').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_encoding_gives_the_same_text() {
        for text in ["a é 🔑\r\n", "\u{feff}a é 🔑\r\n"] {
            let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
            for bytes in
                [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
            {
                assert_eq!(decode_text(&bytes).as_deref(), Some("a é 🔑\r\n"));
            }
        }
        for broken in [&b"caf\xe9"[..], b"\xff\xfea", b"\xff\xfe\x00\xd8"] {
            assert_eq!(decode_text(broken), None);
        }
    }
}
