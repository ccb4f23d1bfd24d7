//! Armor and packet framing (RFC 9580 sections 3 to 6).

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;

use super::{MALFORMED, Problem, UNSUPPORTED};

/// Decodes armor, base64, or base64-encoded armor to binary packets.
pub(super) fn decode(text: &str) -> Result<Vec<u8>, Problem> {
    let bytes = decode_once(text)?;
    match std::str::from_utf8(&bytes) {
        Ok(armor) if armor.contains(BEGIN) => decode_once(armor),
        _ => Ok(bytes),
    }
}

fn decode_once(text: &str) -> Result<Vec<u8>, Problem> {
    if text.matches(BEGIN).count() > 1 {
        return Err(SEVERAL_KEYS);
    }
    let body = text.split_once(BEGIN).map_or(text, |(_, rest)| rest);
    let lines = body.lines().skip(usize::from(text.contains(BEGIN))).map(str::trim);
    // Armor headers contain a colon. The checksum line is optional; the signatures detect damage.
    let lines = lines.take_while(|line| !line.starts_with(['=', '-']));
    let base64: String = lines.filter(|line| !line.contains(':')).collect();
    let base64 = base64.trim_start_matches('\u{feff}').trim_end_matches('=');
    STANDARD_NO_PAD.decode(base64).map_err(|_| MALFORMED)
}

/// Splits a binary key into the tag and body of each packet.
pub(super) fn split(bytes: &[u8]) -> Result<Vec<(u8, &[u8])>, Problem> {
    let mut reader = Reader(bytes);
    let mut packets = Vec::new();
    while !reader.0.is_empty() {
        packets.push(reader.packet().ok_or(MALFORMED)?);
    }
    Ok(packets)
}

/// Frames a packet with a four-byte length.
pub(super) fn frame(tag: u8, body: &[u8]) -> Vec<u8> {
    [&[0xc0 | tag, 0xff][..], &(body.len() as u32).to_be_bytes(), body].concat()
}

/// Encodes a big-endian number as a multiprecision integer.
pub(super) fn mpi(number: &[u8]) -> Vec<u8> {
    let number = &number[number.iter().take_while(|byte| **byte == 0).count()..];
    let bits = number.first().map_or(0, |top| number.len() * 8 - top.leading_zeros() as usize);
    [&(bits as u16).to_be_bytes()[..], number].concat()
}

/// A cursor whose methods return `None` at the end of the input.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    pub(super) fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    /// A big-endian number of up to four bytes.
    pub(super) fn number(&mut self, width: usize) -> Option<usize> {
        Some(self.take(width)?.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)))
    }

    /// Bytes that follow their length.
    pub(super) fn prefixed(&mut self, width: usize) -> Option<&'a [u8]> {
        let length = self.number(width)?;
        self.take(length)
    }

    pub(super) fn mpi(&mut self) -> Option<&'a [u8]> {
        let bits = self.number(2)?;
        self.take(bits.div_ceil(8))
    }

    /// Bytes that follow a length of one, two or five bytes.
    pub(super) fn sized(&mut self) -> Option<&'a [u8]> {
        let length = match self.number(1)? {
            short @ ..192 => short,
            255 => self.number(4)?,
            high => ((high - 192) << 8) + self.number(1)? + 192,
        };
        self.take(length)
    }

    fn packet(&mut self) -> Option<(u8, &'a [u8])> {
        match self.byte()? {
            first @ 0xc0.. => Some((first & 0x3f, self.sized()?)),
            legacy @ 0x80.. if legacy & 3 < 3 => {
                Some(((legacy >> 2) & 0xf, self.prefixed(1 << (legacy & 3))?))
            }
            _ => None,
        }
    }
}

/// A version 4 public key or subkey.
#[derive(Clone)]
pub(super) struct KeyPacket {
    /// The packet as it is hashed for fingerprints and signatures.
    pub(super) framed: Vec<u8>,
    pub(super) created_s: u64,
    pub(super) algorithm: u8,
    /// The algorithm-specific fields.
    pub(super) material: Vec<u8>,
}

impl KeyPacket {
    pub(super) fn parse(body: &[u8]) -> Result<Self, Problem> {
        let [4, a, b, c, d, algorithm, material @ ..] = body else { return Err(UNSUPPORTED) };
        let length = u16::try_from(body.len()).map_err(|_| MALFORMED)?;
        Ok(Self {
            framed: [&[0x99][..], &length.to_be_bytes(), body].concat(),
            created_s: u32::from_be_bytes([*a, *b, *c, *d]).into(),
            algorithm: *algorithm,
            material: material.to_vec(),
        })
    }

    pub(super) fn fingerprint(&self) -> [u8; 20] {
        let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, &self.framed);
        hash.as_ref().try_into().expect("a SHA-1 hash has 20 bytes")
    }
}

pub(super) const SEVERAL_KEYS: Problem = "contains several keys; export each key separately";
const BEGIN: &str = "-----BEGIN PGP";

// Public-key algorithms.
pub(super) const RSA: u8 = 1;
pub(super) const ECDH: u8 = 18;
pub(super) const ECDSA: u8 = 19;
pub(super) const EDDSA: u8 = 22;

// Curve identifiers.
pub(super) const P256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];
pub(super) const P384: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x22];
pub(super) const P521: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x23];
pub(super) const ED25519: &[u8] = &[0x2b, 0x06, 0x01, 0x04, 0x01, 0xda, 0x47, 0x0f, 0x01];
pub(super) const CV25519: &[u8] = &[0x2b, 0x06, 0x01, 0x04, 0x01, 0x97, 0x55, 0x01, 0x05, 0x01];

// Hash algorithms.
pub(super) const SHA1: u8 = 2;
pub(super) const SHA256: u8 = 8;
pub(super) const SHA384: u8 = 9;
pub(super) const SHA512: u8 = 10;
