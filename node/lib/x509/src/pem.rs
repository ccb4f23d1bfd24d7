//! PEM as people paste it.
//!
//! Strict RFC 7468 parsers reject indented blocks, and blocks whose line breaks a shell or a JSON
//! string has mangled. This one needs only the markers.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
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
    text.split("-----BEGIN ").skip(1).map(block).collect()
}

fn block(text: &str) -> Result<Block> {
    let truncated = || Error::new("a PEM block has no matching END line");
    let (label, rest) = text.split_once("-----").ok_or_else(truncated)?;
    let (body, _) = rest.split_once(&format!("-----END {label}-----")).ok_or_else(truncated)?;
    if label.starts_with("ENCRYPTED") || body.contains("DEK-Info:") {
        return Err(Error::new("the private key is encrypted; decrypt it with `openssl pkey`"));
    }
    let lines = body.split("\\n").flat_map(|line| line.split("\\r"));
    let mut base64 = Zeroizing::new(String::with_capacity(body.len()));
    base64.extend(lines.flat_map(str::split_whitespace));
    let der = STANDARD.decode(&*base64).map_err(|_| Error::new("a PEM block is not valid base64"));
    Ok(Block { label: label.to_owned(), der: Zeroizing::new(der?) })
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
