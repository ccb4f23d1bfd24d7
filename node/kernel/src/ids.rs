//! Ids as clients expect them to look.

/// 8-4-4-4-12 hexadecimal digits.
pub(crate) fn format_uuid(id: &[u8; 16]) -> String {
    let text = hex::encode(id);
    [&text[..8], &text[8..12], &text[12..16], &text[16..20], &text[20..]].join("-")
}

/// Whether a text looks like one that [`format_uuid`] made.
pub(crate) fn is_uuid(text: &str) -> bool {
    let fits = |(place, byte): (usize, u8)| match place {
        8 | 13 | 18 | 23 => byte == b'-',
        _ => matches!(byte, b'0'..=b'9' | b'a'..=b'f'),
    };
    text.len() == 36 && text.bytes().enumerate().all(fits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_look_like_uuids() {
        let text = format_uuid(&[0xab; 16]);
        assert_eq!(text, "abababab-abab-abab-abab-abababababab");
        assert!(is_uuid(&text));
        for wrong in ["", "entity_id", &text[1..], &text.to_uppercase(), &text.replace('-', "0")] {
            assert!(!is_uuid(wrong), "{wrong}");
        }
    }
}
