//! Replaces secrets in a byte stream. The result does not depend on how the stream is split.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::pattern::Pattern;

/// The filter for one stream.
#[derive(Clone)]
pub struct Mask {
    /// Each with its replacement.
    patterns: Vec<(Pattern, &'static [u8])>,
    /// For each byte, the patterns that can start with it.
    by_first_byte: Vec<Vec<usize>>,
    /// Bytes that are held back because they could be the start of a secret.
    pending: Vec<u8>,
    /// How many of the next bytes belong to a match. Overlapping matches extend it.
    hidden: usize,
}

impl Mask {
    /// Masks each value, its lines, which programs often indent, and its UTF-16, base64 and hex forms.
    pub fn new(values: &[String]) -> Self {
        let (mut texts, mut encoded) = (BTreeSet::new(), BTreeSet::new());
        for value in values.iter().filter(|value| Self::covers(value)) {
            let lines = value.lines().map(str::trim).filter(|line| line.len() >= PART_BYTES_MIN);
            texts.extend(lines.chain([value.trim()]));
            encoded.extend(
                [value.as_str(), value.trim()]
                    .map(str::as_bytes)
                    .into_iter()
                    .flat_map(binary_forms),
            );
            encoded.extend(binary_forms(&utf16(value.trim())));
        }
        let texts = texts.into_iter().flat_map(|text| {
            // Without the last byte the length is odd, like the replacement's, so the rest stays aligned.
            let mut wide = utf16(text);
            wide.pop();
            [(Pattern::new(text, false), STARS), (Pattern::exact(wide), WIDE_STARS)]
        });
        let patterns: Vec<_> =
            texts.chain(encoded.iter().map(|text| (Pattern::new(text, true), STARS))).collect();
        let mut by_first_byte = vec![Vec::new(); 256];
        for (index, (pattern, _)) in patterns.iter().enumerate() {
            for byte in pattern.first_bytes() {
                by_first_byte[usize::from(byte)].push(index);
            }
        }
        Self { patterns, by_first_byte, pending: Vec::new(), hidden: 0 }
    }

    /// Whether a value is long enough to be masked.
    pub fn covers(value: &str) -> bool {
        value.trim().len() >= PART_BYTES_MIN
    }

    /// Takes the next bytes and returns those that can be written now.
    pub fn push(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.pending.extend_from_slice(bytes);
        self.scan(false)
    }

    /// Returns the rest at the end of the stream.
    pub fn finish(&mut self) -> Vec<u8> {
        self.scan(true)
    }

    fn scan(&mut self, is_end: bool) -> Vec<u8> {
        let (mut output, mut rest) = (Vec::with_capacity(self.pending.len()), &self.pending[..]);
        while let [byte, after @ ..] = rest {
            let (mut longest, mut is_partial) = ((0, STARS), false);
            for index in &self.by_first_byte[usize::from(*byte)] {
                let (pattern, stars) = &self.patterns[*index];
                let found = pattern.compare(rest);
                longest = longest.max((found.length, stars));
                is_partial |= found.is_partial;
            }
            let (length, stars) = longest;
            if is_partial && !is_end {
                break;
            }
            match (self.hidden, length) {
                (0, 0) => output.push(*byte),
                (0, _) => output.extend_from_slice(stars),
                _ => {}
            }
            self.hidden = self.hidden.max(length).saturating_sub(1);
            rest = after;
        }
        self.pending = rest.to_vec();
        output
    }
}

const STARS: &[u8] = b"***";
const WIDE_STARS: &[u8] = b"*\0*\0*";

/// As Windows programs write text.
fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// The hex and base64 forms of a value: alone, as `echo` prints it, and inside a longer text.
fn binary_forms(value: &[u8]) -> Vec<String> {
    let mut forms = vec![STANDARD.encode(value), STANDARD.encode([value, b"\n"].concat())];
    forms.push(forms[0].trim_end_matches('=').to_owned());
    // Base64 encodes three bytes at a time. These characters depend on no neighbor of the value.
    for offset in 0..3_usize {
        let text = STANDARD.encode([&b"  "[..offset], value].concat());
        forms.push(text[(offset * 8).div_ceil(6)..(offset + value.len()) * 8 / 6].to_owned());
    }
    let url_safe: Vec<_> =
        forms.iter().map(|form| form.replace('+', "-").replace('/', "_")).collect();
    [forms, url_safe, vec![hex::encode(value), hex::encode_upper(value)]].concat()
}

/// Shorter values and lines, such as `1` or the braces of a JSON document, are too common to mask.
const PART_BYTES_MIN: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_is_the_same_for_every_write_size() {
        let values = ["abcd", "cdef", "abcdxy", "", "{\n first\n\"second\"\n"].map(String::from);
        let text = r#"ababcd abcdef abcdx abcdxy {> first} {\n first\n\"second\" é abc"#;
        for size in 1..=text.len() {
            let mut mask = Mask::new(&values);
            let mut output: Vec<u8> =
                text.as_bytes().chunks(size).flat_map(|part| mask.push(part)).collect();
            output.extend(mask.finish());
            assert_eq!(String::from_utf8(output).unwrap(), "ab*** *** ***x *** {> ***} *** é abc");
        }
    }

    #[test]
    fn utf_16_is_masked_and_the_rest_stays_aligned() {
        for value in ["k-123456", "pä/s 😀1"] {
            let (mut mask, text) = (Mask::new(&[value.into()]), utf16(&format!("a {value} b")));
            let mut output = Vec::from_iter(text.chunks(3).flat_map(|part| mask.push(part)));
            output.extend(mask.finish());
            assert_eq!(output, utf16("a *** b"));
            assert_eq!(masked(value, &STANDARD.encode(utf16(value)), 1), "***");
        }
    }

    fn masked(value: &str, text: &str, size: usize) -> String {
        let mut mask = Mask::new(&[value.into()]);
        let mut output: Vec<u8> =
            text.as_bytes().chunks(size).flat_map(|part| mask.push(part)).collect();
        output.extend(mask.finish());
        String::from_utf8(output).unwrap()
    }

    #[test]
    fn common_encodings_are_masked() {
        let value = r#"pä/s <w&"'\😀>?-1"#;
        for (encoder, form) in [
            ("Python JSON", r#"p\u00e4/s <w&\"'\\\ud83d\ude00>?-1"#),
            ("PHP JSON", r#"p\u00e4\/s <w&\"'\\\ud83d\ude00>?-1"#),
            ("Go JSON", r#"pä/s \u003cw\u0026\"'\\😀\u003e?-1"#),
            (".NET JSON", r"p\u00E4/s \u003Cw\u0026\u0022\u0027\\\uD83D\uDE00\u003E?-1"),
            ("JSON in JSON", r#"p\\u00e4/s <w&\\\"'\\\\\\ud83d\\ude00>?-1"#),
            ("Python repr", r#"pä/s <w&"\'\\😀>?-1"#),
            ("Python ascii", r#"p\xe4/s <w&"\'\\\U0001f600>?-1"#),
            ("Python bytes", r#"p\xc3\xa4/s <w&"\'\\\xf0\x9f\x98\x80>?-1"#),
            ("URL", "p%C3%A4/s%20%3Cw%26%22%27%5C%F0%9F%98%80%3E%3F-1"),
            ("form", "p%C3%A4%2Fs+%3Cw%26%22%27%5C%F0%9F%98%80%3E%3F-1"),
            ("HTML", r"pä/s &lt;w&amp;&quot;&#x27;\😀&gt;?-1"),
            ("JSON in HTML", r"p\u00e4/s &lt;w&amp;\&quot;&#x27;\\\ud83d\ude00&gt;?-1"),
            ("JSON in a URL", "p%5Cu00e4/s%20%3Cw%26%5C%22%27%5C%5C%5Cud83d%5Cude00%3E%3F-1"),
            (
                "URL in a URL",
                "p%25C3%25A4/s%2520%253Cw%2526%2522%2527%255C%25F0%259F%2598%2580%253E%253F-1",
            ),
            ("shell", r#"pä/s <w&"'"'"'\😀>?-1"#),
            ("base64", "cMOkL3MgPHcmIidc8J+YgD4/LTE="),
            ("base64 of echo", "cMOkL3MgPHcmIidc8J+YgD4/LTEK"),
            ("base64url", "cMOkL3MgPHcmIidc8J-YgD4_LTE"),
            ("hex", "70c3a42f73203c772622275cf09f98803e3f2d31"),
        ] {
            for size in [1, 7, 1000] {
                assert_eq!(masked(value, &format!("[{form}]"), size), "[***]", "{encoder}");
            }
        }
    }

    #[test]
    fn base64_is_masked_inside_a_longer_text_and_across_lines() {
        let value = "correct horse battery staple";
        for user in ["a", "ab", "abc"] {
            let mut text = STANDARD.encode(format!("{user}:{value}@host"));
            text.insert_str(20, "\r\n");
            let output = masked(value, &text, 1);
            // The 28 bytes fill at least 36 characters, and the line break is hidden with them.
            assert!(output.replace("***", "").len() <= text.len() - 38, "{output}");
        }
    }

    #[test]
    fn only_the_possible_start_of_a_secret_is_delayed() {
        assert_eq!(Mask::new(&["secret".into()]).push(b"Continue? sec"), b"Continue? ");
    }
}
