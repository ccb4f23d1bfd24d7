//! PEM as people paste it.
//!
//! Strict RFC 7468 parsers reject indented blocks, and blocks whose line breaks a shell or a JSON
//! string has mangled. This one needs only the markers.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use zeroize::Zeroizing;

use crate::{Error, Result};

/// One PEM block.
pub struct Block {
    /// The text after `BEGIN`, such as `CERTIFICATE`.
    pub label: String,
    /// The decoded content.
    pub der: Zeroizing<Vec<u8>>,
}

/// Returns every block, and ignores the text around them.
///
/// # Errors
/// A block is truncated, encrypted or not base64.
pub fn blocks(text: &str) -> Result<Vec<Block>> {
    let block = |(_, text)| {
        let section = Section::parse(text).filter(|section| section.is_closed);
        let section = section.ok_or_else(|| Error::new("a PEM block has no matching END line"))?;
        if section.is_encrypted() {
            return Err(Error::new("the private key is encrypted; decrypt it with `openssl pkey`"));
        }
        section.decode(&STANDARD).ok_or_else(|| Error::new("a PEM block is not valid base64"))
    };
    beginnings(text).map(block).collect()
}

/// The sections of a TLS setting such as a CA bundle, where one that is truncated or commented out
/// with `#` does not affect the others.
pub fn sections(text: &str) -> impl Iterator<Item = Section<'_>> {
    let is_comment = |before: &str| {
        let line = before.rsplit(['\n', '\r']).next().unwrap_or_default();
        lines(line).last().is_some_and(|line| line.trim_start().starts_with('#'))
    };
    let used = beginnings(text).filter(move |(before, _)| !is_comment(before));
    used.filter_map(|(_, text)| Section::parse(text))
}

/// The text of a PEM file. PEM is ASCII, so dropping the other bytes decodes UTF-16 and removes byte
/// order marks.
pub fn text(bytes: &[u8]) -> Zeroizing<String> {
    let mut text = Zeroizing::new(String::with_capacity(bytes.len()));
    text.extend(
        bytes.iter().filter(|byte| (1..0x80).contains(*byte)).map(|byte| char::from(*byte)),
    );
    text
}

/// The text between a BEGIN and an END line.
pub struct Section<'a> {
    /// The text after `BEGIN`.
    pub label: &'a str,
    body: &'a str,
    /// Whether the END line has the same label.
    is_closed: bool,
}

impl<'a> Section<'a> {
    /// Parses the text after `-----BEGIN `.
    fn parse(text: &'a str) -> Option<Self> {
        let (label, rest) = text.split_once("-----")?;
        let (body, end) = rest.split_once("-----END ")?;
        let is_closed = end.strip_prefix(label).is_some_and(|rest| rest.starts_with("-----"));
        Some(Self { label, body, is_closed })
    }

    /// Whether it is a private key that needs a passphrase.
    pub fn is_encrypted(&self) -> bool {
        self.label.starts_with("ENCRYPTED") || self.body.contains("DEK-Info:")
    }

    /// The content, with or without its padding. `None` if it is not base64.
    pub fn der(&self) -> Option<Zeroizing<Vec<u8>>> {
        let unpadded = Self { body: self.body.split('=').next().unwrap_or_default(), ..*self };
        unpadded.decode(&STANDARD_NO_PAD).map(|block| block.der)
    }

    fn decode(&self, engine: &impl Engine) -> Option<Block> {
        let mut base64 = Zeroizing::new(String::with_capacity(self.body.len()));
        base64.extend(lines(self.body).flat_map(str::split_whitespace));
        let der = Zeroizing::new(engine.decode(&*base64).ok()?);
        Some(Block { label: self.label.to_owned(), der })
    }
}

/// The text before and after each `-----BEGIN `, up to the neighboring ones.
fn beginnings(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let parts = text.split("-----BEGIN ");
    parts.clone().zip(parts.skip(1))
}

/// Splits at line breaks that are written out as `\n` or `\r`.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.split("\\n").flat_map(|line| line.split("\\r"))
}

/// The first block whose label ends with `kind`.
pub(crate) fn first(text: &str, kind: &str) -> Result<Block> {
    let block = blocks(text)?.into_iter().find(|block| block.label.ends_with(kind));
    block.ok_or_else(|| Error::new(format!("no PEM block of type {kind} was found")))
}

/// A warning that names the other blocks in `field`, which uses only the first `used_max` blocks
/// whose label ends with `kind`.
pub fn unused(field: &str, text: &str, kind: &str, mut used_max: usize) -> Option<String> {
    let mut names = Vec::new();
    for (position, Block { label, .. }) in (1..).zip(blocks(text).ok()?) {
        if label.ends_with(kind) && used_max > 0 {
            used_max -= 1;
        } else if !(label == "EC PARAMETERS" && kind.ends_with("PRIVATE KEY")) {
            names.push(format!("{position} ({label:.40})"));
        }
    }
    let more = names.len().saturating_sub(NAMED_MAX);
    names.truncate(NAMED_MAX);
    names.extend((more > 0).then(|| format!("and {more} more")));
    (!names.is_empty()).then(|| format!("ignored PEM blocks of '{field}': {}", names.join(", ")))
}

/// Encodes one block, without a final line break.
pub fn encode(label: &str, der: &[u8]) -> String {
    let mut text = String::with_capacity(der.len() * 3 / 2 + 2 * label.len() + 40);
    text.extend(["-----BEGIN ", label, "-----\n"]);
    for line in der.chunks(48) {
        STANDARD.encode_string(line, &mut text);
        text.push('\n');
    }
    text.extend(["-----END ", label, "-----"]);
    text
}

/// The most blocks that one warning names.
const NAMED_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mangled_line_breaks_and_surrounding_text_are_accepted() {
        let pem = encode("X509 CRL", &[7; 100]);
        for line_break in ["\n", "\r\n", "\r", " ", "", "\n\n\t  ", "\\n", "\\r\\n", "\u{a0}"] {
            let text = format!("\u{feff}Subject: a\n{pem}{pem}\nbye").replace('\n', line_break);
            let found: Vec<_> = blocks(&text).unwrap().iter().map(|b| b.der.to_vec()).collect();
            assert_eq!(found, [[7; 100]; 2], "{line_break:?}");
        }
    }

    #[test]
    fn a_damaged_block_is_an_error_even_beside_a_good_one() {
        let pem = encode("CERTIFICATE", &[7; 100]);
        let error = |bad: &str| blocks(&format!("{bad}\n{pem}")).err().unwrap().to_string();
        assert!(error(&pem[..80]).contains("END"));
        assert!(error(&pem.replace('w', "!")).contains("base64"));
        assert!(error(&encode("ENCRYPTED PRIVATE KEY", &[1])).contains("encrypted"));
    }
}
