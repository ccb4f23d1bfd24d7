//! Reads PEM as people save and paste it: in UTF-16, indented, on one line, or with `\n` written out.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use rustls::pki_types::CertificateDer;
use zeroize::Zeroizing;

pub(crate) struct Block {
    pub(crate) label: String,
    /// Empty if the block is damaged.
    pub(crate) der: Zeroizing<Vec<u8>>,
    pub(crate) is_encrypted: bool,
}

pub(crate) fn certificates(text: &[u8]) -> Vec<CertificateDer<'static>> {
    let is_certificate = |block: &&Block| block.label == "CERTIFICATE" && !block.der.is_empty();
    blocks(text).iter().filter(is_certificate).map(|block| block.der.to_vec().into()).collect()
}

/// The blocks of `text`, except those that a `#` comments out.
pub(crate) fn blocks(text: &[u8]) -> Vec<Block> {
    let text = ascii(text);
    let parts: Vec<_> = text.split("-----BEGIN ").collect();
    let is_comment = |before: &str| {
        before.rsplit(['\n', '\r']).next().is_some_and(|line| line.trim_start().starts_with('#'))
    };
    let pairs = parts.windows(2).filter(|pair| !is_comment(pair[0]));
    pairs.filter_map(|pair| block(pair[1])).collect()
}

/// Parses the text after `-----BEGIN `.
fn block(text: &str) -> Option<Block> {
    let (label, rest) = text.split_once("-----")?;
    let (body, _) = rest.split_once("-----END ")?;
    let mut base64 = Zeroizing::new(String::with_capacity(body.len()));
    base64.extend(body.chars().filter(|c| !c.is_ascii_whitespace() && *c != '='));
    Some(Block {
        label: label.to_owned(),
        der: Zeroizing::new(STANDARD_NO_PAD.decode(&*base64).unwrap_or_default()),
        is_encrypted: label.starts_with("ENCRYPTED ") || body.contains("DEK-Info:"),
    })
}

/// PEM is ASCII, so dropping the other bytes decodes UTF-16 and removes byte order marks.
fn ascii(text: &[u8]) -> Zeroizing<String> {
    let mut ascii = Zeroizing::new(String::with_capacity(text.len()));
    for character in text.iter().filter(|byte| (1..0x80).contains(*byte)).map(|b| char::from(*b)) {
        if matches!(character, 'n' | 'r') && ascii.ends_with('\\') {
            ascii.pop();
            ascii.push('\n');
        } else {
            ascii.push(character);
        }
    }
    ascii
}
