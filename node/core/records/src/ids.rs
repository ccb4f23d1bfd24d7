//! Random identifiers: UUIDs, tokens and accessors.

use conclave_ports::Ports;
use zeroize::Zeroizing;

/// Formats 16 bytes as a UUID: 8-4-4-4-12 hexadecimal digits.
pub fn format_uuid(id: &[u8; 16]) -> String {
    let text = hex::encode(id);
    [&text[..8], &text[8..12], &text[12..16], &text[16..20], &text[20..]].join("-")
}

/// Whether a string has the format of [`format_uuid`].
pub fn is_uuid(text: &str) -> bool {
    let fits = |(index, byte): (usize, u8)| match index {
        8 | 13 | 18 | 23 => byte == b'-',
        _ => matches!(byte, b'0'..=b'9' | b'a'..=b'f'),
    };
    text.len() == 36 && text.bytes().enumerate().all(fits)
}

/// The number of random base62 characters in a token or accessor: 142 bits.
const RANDOM_CHARACTERS: usize = 24;

const BASE62: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// Generates a service token: `hvs.` and 24 characters, the format that log redactors recognize.
pub fn make_token(ports: &Ports) -> Zeroizing<String> {
    let mut text = Zeroizing::new(String::with_capacity(4 + RANDOM_CHARACTERS));
    text.push_str("hvs.");
    text.push_str(&make_base62(ports));
    text
}

/// Generates 24 uniform base62 characters by rejection sampling.
pub fn make_base62(ports: &Ports) -> Zeroizing<String> {
    let mut text = Zeroizing::new(String::with_capacity(RANDOM_CHARACTERS));
    while text.len() < RANDOM_CHARACTERS {
        let bytes: Zeroizing<[u8; 32]> = Zeroizing::new(ports.random());
        let characters = bytes.iter().filter_map(|byte| BASE62.get(usize::from(byte & 63)));
        let missing = RANDOM_CHARACTERS - text.len();
        text.extend(characters.take(missing).map(|byte| char::from(*byte)));
    }
    text
}

/// Generates a random UUID.
pub fn make_id(ports: &Ports) -> String {
    format_uuid(&ports.random())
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
