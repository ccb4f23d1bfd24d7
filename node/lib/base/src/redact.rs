//! Removes our credentials from text that another service wrote.

use std::ops::Range;

use zeroize::Zeroizing;

/// Makes text from another service safe to return, log and store.
///
/// Each word that contains one of `credentials` becomes `[redacted]`. So does a word that contains a
/// credential's first or last 8 bytes, or any 15 bytes of it. Matching ignores case, and sees through
/// base64, hexadecimal, UTF-16, and URL, JSON, XML and SQL escapes. Control characters become spaces,
/// and the text is cut after 1,024 bytes.
///
/// Pass the text before anything else shortens it, with every credential that the service was sent.
///
/// ```
/// let text = conclave_base::redact("unknown command AUTH 'correct-ho'", ["correct-horse"]);
/// assert_eq!(text, "unknown command AUTH [redacted]");
/// ```
pub fn redact(text: &str, credentials: impl IntoIterator<Item = impl AsRef<[u8]>>) -> String {
    let examined = &text.as_bytes()[..text.len().min(TEXT_BYTES_MAX + LOOKAHEAD_BYTES)];
    let views = views(examined);
    let mut is_secret = vec![false; examined.len()];
    for credential in credentials {
        let folded = credential.as_ref().iter().filter(|byte| **byte != 0).map(|byte| fold(*byte));
        let credential = Zeroizing::new(folded.collect::<Vec<u8>>());
        for view in &views {
            matches(view, &credential).for_each(|range| is_secret[range].fill(true));
        }
    }
    let (mut safe, mut start) = (Vec::new(), 0);
    for word in text[..text.floor_char_boundary(TEXT_BYTES_MAX)].split(|c: char| c <= ' ') {
        if !is_secret[start..start + word.len()].contains(&true) {
            safe.extend(Some(word).filter(|word| !word.is_empty()));
        } else if safe.last() != Some(&REDACTED) {
            safe.push(REDACTED);
        }
        start += word.len() + 1;
    }
    safe.join(" ").replace(char::is_control, " ")
}

/// Decoded bytes, each with the offset in the text that it came from.
type View = Vec<(u8, usize)>;

/// The ranges of the text in which `view` contains a block of `credential`.
///
/// The credential is split into blocks at fixed offsets. With a sliding window, an attacker whose
/// input the service echoes could guess it one byte at a time, by watching what is redacted.
fn matches<'a>(view: &'a View, credential: &'a [u8]) -> impl Iterator<Item = Range<usize>> + 'a {
    let length = credential.len().clamp(1, BLOCK_BYTES);
    let mut blocks: Vec<&[u8]> = credential.chunks_exact(length).collect();
    blocks.extend(credential.rchunks_exact(length).next());
    blocks.sort_unstable();
    let is_letter = |at: usize| view.get(at).is_some_and(|(byte, _)| byte.is_ascii_alphanumeric());
    view.windows(length).enumerate().filter_map(move |(at, window)| {
        let bytes = || window.iter().map(|(byte, _)| byte);
        blocks.binary_search_by(|block| block.iter().cmp(bytes())).ok()?;
        let is_inside_word = is_letter(at.wrapping_sub(1)) || is_letter(at + length);
        (length >= INFIX_BYTES_MIN || !is_inside_word)
            .then(|| window[0].1..window[length - 1].1 + 1)
    })
}

/// All decodings of the text: literal, unescaped, and hexadecimal or base64 at each alignment.
fn views(text: &[u8]) -> Vec<View> {
    let (literal, unescaped): (View, View) =
        (text.iter().copied().zip(0..).collect(), unescape(text));
    let hex = |byte: u8| char::from(byte).to_digit(16);
    let mut views: Vec<View> = (0..2).map(|skip| unpack(&literal, skip, 4, hex)).collect();
    views.extend((0..4).map(|skip| unpack(&unescaped, skip, 6, base64_digit)));
    views.extend([literal, unescaped]);
    for view in &mut views {
        view.retain(|(byte, _)| *byte != 0);
        view.iter_mut().for_each(|(byte, _)| *byte = fold(*byte));
    }
    views
}

/// Joins digits of `width` bits into bytes, after the first `skip` digits. Other bytes are ignored.
fn unpack(text: &View, skip: usize, width: u32, digit: impl Fn(u8) -> Option<u32>) -> View {
    let (mut bytes, mut buffer, mut bits) = (View::new(), 0_u32, 0);
    for (value, at) in text.iter().filter_map(|(byte, at)| Some((digit(*byte)?, *at))).skip(skip) {
        (buffer, bits) = (buffer << width | value, bits + width);
        if bits >= 8 {
            bits -= 8;
            bytes.push(((buffer >> bits).to_le_bytes()[0], at));
        }
    }
    bytes
}

fn base64_digit(byte: u8) -> Option<u32> {
    Some(u32::from(match byte {
        b'A'..=b'Z' => byte - b'A',
        b'a'..=b'z' => byte - b'a' + 26,
        b'0'..=b'9' => byte - b'0' + 52,
        b'+' | b'-' => 62,
        b'/' | b'_' => 63,
        _ => return None,
    }))
}

fn unescape(text: &[u8]) -> View {
    let (mut bytes, mut at) = (View::new(), 0);
    while at < text.len() {
        let (decoded, length) = escape(&text[at..]).unwrap_or_else(|| (vec![text[at]], 1));
        bytes.extend(decoded.into_iter().map(|byte| (byte, at)));
        at += length;
    }
    bytes
}

/// The value and length of the escape sequence at the start of `text`.
fn escape(text: &[u8]) -> Option<(Vec<u8>, usize)> {
    let digits = |range: Range<usize>| std::str::from_utf8(text.get(range)?).ok();
    let byte = |at: usize| Some((vec![u8::from_str_radix(digits(at..at + 2)?, 16).ok()?], at + 2));
    let character = |code: u32| Some(char::from_u32(code)?.to_string().into_bytes());
    match text {
        [b'%', ..] => byte(1),
        [b'\\', b'x', ..] => byte(2),
        [b'\\', b'u', ..] => Some((character(u32::from_str_radix(digits(2..6)?, 16).ok()?)?, 6)),
        [b'\\', b'n', ..] => Some((vec![b'\n'], 2)),
        [b'\\', other, ..] | [b'\'', other @ b'\'', ..] | [b'"', other @ b'"', ..] => {
            Some((vec![*other], 2))
        }
        [b'&', ..] => {
            let end = text.iter().take(10).position(|byte| *byte == b';')?;
            let code = match digits(1..end)? {
                "amp" => '&'.into(),
                "lt" => '<'.into(),
                "gt" => '>'.into(),
                "quot" => '"'.into(),
                "apos" => '\''.into(),
                name => match name.strip_prefix("#x") {
                    Some(hex) => u32::from_str_radix(hex, 16).ok()?,
                    None => name.strip_prefix('#')?.parse().ok()?,
                },
            };
            Some((character(code)?, end + 1))
        }
        _ => None,
    }
}

/// Normalizes a byte for comparison. Form encoding turns a space into `+`, and servers may change
/// the case of a credential that they mistake for a name.
fn fold(byte: u8) -> u8 {
    if byte == b'+' { b' ' } else { byte.to_ascii_lowercase() }
}

const REDACTED: &str = "[redacted]";
const TEXT_BYTES_MAX: usize = 1024;
/// How far matching reads past [`TEXT_BYTES_MAX`], to find an escaped block that spans the cut.
const LOOKAHEAD_BYTES: usize = 128;
const BLOCK_BYTES: usize = 8;
/// A shorter credential matches only as a word of its own.
const INFIX_BYTES_MIN: usize = 4;

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};

    use super::*;

    const PASSWORD: &str = "Zq7&'ä\"k 9/Xw<2%vT\\4rB?m~1";

    #[test]
    fn a_credential_is_removed_whole_truncated_or_encoded() {
        let each = |format: fn(u8) -> String| PASSWORD.bytes().map(format).collect::<String>();
        let utf16: Vec<u8> = "9/Xw<2%vT\\4rB?m~1".bytes().flat_map(|byte| [byte, 0]).collect();
        for form in [
            PASSWORD.to_owned(),
            PASSWORD.to_ascii_uppercase(),
            PASSWORD[..9].to_owned(),
            PASSWORD[12..].to_owned(),
            each(|byte| format!("{byte:02X}")),
            each(|byte| format!("%{byte:02x}")),
            each(|byte| format!("\\x{byte:02x}")),
            BASE64_STANDARD.encode(PASSWORD),
            BASE64_STANDARD.encode(format!("u:{PASSWORD}")),
            BASE64_URL_SAFE_NO_PAD.encode(format!("app:{PASSWORD}")),
            BASE64_STANDARD.encode(utf16),
            serde_json::to_string(PASSWORD).unwrap().replace('ä', "\\u00e4"),
            PASSWORD.replace('&', "&amp;").replace('<', "&lt;").replace('\'', "&#39;"),
            PASSWORD.replace('\'', "''"),
        ] {
            let text = redact(&format!("rejected: '{form}' (code 7)"), ["", "another", PASSWORD]);
            assert_eq!(text, "rejected: [redacted] (code 7)", "{form}");
        }
    }

    #[test]
    fn other_text_is_kept_on_one_bounded_line() {
        let text = "password authentication failed for user \"app\"";
        assert_eq!(redact(text, [PASSWORD, "a", ""]), text);
        assert_eq!(redact("no user\r\n'a'\u{85}", ["a"]), "no user [redacted]");
        assert_eq!(redact(&"€".repeat(5000), [PASSWORD]), "€".repeat(341));
    }

    #[test]
    fn a_credential_that_the_cut_divides_is_removed() {
        let filler = "x".repeat(TEXT_BYTES_MAX - 5);
        assert_eq!(redact(&format!("{filler} {PASSWORD}"), [PASSWORD]), filler + " [redacted]");
    }

    #[test]
    fn a_guess_at_the_next_byte_is_not_confirmed() {
        let token = "known-prefix-Jq81LmZx04TtPw";
        for known in ["known-prefix-", "-prefix-", "prefix-"] {
            let is_hidden = |guess| redact(&format!("{known}{guess}"), [token]) == REDACTED;
            assert_eq!(is_hidden('J'), is_hidden('K'), "{known}");
        }
    }
}
