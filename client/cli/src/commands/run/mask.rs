//! Replaces secrets in a byte stream. The result does not depend on how the stream is split.

use std::collections::BTreeSet;

use serde_json::Value;

#[derive(Clone)]
pub(super) struct Mask {
    /// Indexed by their first byte.
    patterns: Vec<Vec<Vec<u8>>>,
    /// Bytes that are held back because they could be the start of a secret.
    pending: Vec<u8>,
    /// How many of the next bytes belong to a match. Overlapping matches extend it.
    hidden: usize,
}

impl Mask {
    /// Masks each value, its JSON-escaped form, and its lines, which programs often indent.
    pub(super) fn new(values: &[String]) -> Self {
        let mut forms = BTreeSet::new();
        for value in values.iter().map(|value| value.trim()).filter(|value| !value.is_empty()) {
            let json = Value::from(value).to_string();
            let lines = value.lines().map(str::trim).filter(|line| line.len() >= LINE_BYTES_MIN);
            forms.extend(lines.chain([value, &json[1..json.len() - 1]]).map(Vec::<u8>::from));
        }
        let mut patterns = vec![Vec::new(); 256];
        for form in forms {
            patterns[usize::from(form[0])].push(form);
        }
        Self { patterns, pending: Vec::new(), hidden: 0 }
    }

    /// Takes the next bytes and returns those that can be written now.
    pub(super) fn push(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.pending.extend_from_slice(bytes);
        self.scan(false)
    }

    /// Returns the rest at the end of the stream.
    pub(super) fn finish(&mut self) -> Vec<u8> {
        self.scan(true)
    }

    fn scan(&mut self, is_end: bool) -> Vec<u8> {
        let (mut output, mut rest) = (Vec::with_capacity(self.pending.len()), &self.pending[..]);
        while let [byte, after @ ..] = rest {
            let candidates = &self.patterns[usize::from(*byte)];
            let is_partial =
                |pattern: &Vec<u8>| pattern.len() > rest.len() && pattern.starts_with(rest);
            if !is_end && candidates.iter().any(is_partial) {
                break;
            }
            let matches = candidates.iter().filter(|pattern| rest.starts_with(pattern));
            let length = matches.map(Vec::len).max().unwrap_or(0);
            match (self.hidden, length) {
                (0, 0) => output.push(*byte),
                (0, _) => output.extend_from_slice(b"***"),
                _ => {}
            }
            self.hidden = self.hidden.max(length).saturating_sub(1);
            rest = after;
        }
        self.pending = rest.to_vec();
        output
    }
}

/// Shorter lines, such as the braces of a JSON document, are too common to mask on their own.
const LINE_BYTES_MIN: usize = 4;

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
    fn only_the_possible_start_of_a_secret_is_delayed() {
        assert_eq!(Mask::new(&["secret".into()]).push(b"Continue? sec"), b"Continue? ");
    }
}
