//! The DER and PEM that aws-lc-rs does not read or write.

use conclave_x509::pem;
use yasna::DERWriterSeq;

/// Encodes a `SEQUENCE`.
pub(crate) fn sequence(write: impl FnOnce(&mut DERWriterSeq<'_>)) -> Vec<u8> {
    yasna::construct_der(|writer| writer.write_sequence(write))
}

/// Encodes `SEQUENCE OF INTEGER` from unsigned big-endian numbers.
pub(crate) fn write_integers(numbers: &[&[u8]]) -> Vec<u8> {
    sequence(|sequence| {
        for number in numbers {
            sequence.next().write_bigint_bytes(number, true);
        }
    })
}

/// Decodes a sequence of exactly `N` non-negative integers, without their leading zeros.
pub(crate) fn read_integers<const N: usize>(der: &[u8]) -> Option<[Vec<u8>; N]> {
    let read = yasna::parse_der(der, |reader| {
        reader.collect_sequence_of(|reader| reader.read_bigint_bytes())
    });
    let unsigned = |(bytes, positive): (Vec<u8>, bool)| {
        positive.then(|| bytes.into_iter().skip_while(|byte| *byte == 0).collect())
    };
    read.ok()?.into_iter().map(unsigned).collect::<Option<Vec<_>>>()?.try_into().ok()
}

/// Splits a sequence into its encoded elements.
pub(crate) fn elements(der: &[u8]) -> Option<Vec<Vec<u8>>> {
    yasna::parse_der(der, |reader| reader.collect_sequence_of(|reader| reader.read_der())).ok()
}

/// The key bytes in a `SubjectPublicKeyInfo` (RFC 5280).
pub(crate) fn public_key_bytes(spki: &[u8]) -> Option<Vec<u8>> {
    let bits = yasna::parse_der(elements(spki)?.get(1)?, |reader| reader.read_bitvec_bytes());
    bits.ok().map(|(bytes, _)| bytes)
}

/// The algorithm's own encoding inside a PKCS #8 private key (RFC 5208).
pub(crate) fn private_key_bytes(pkcs8: &[u8]) -> Option<Vec<u8>> {
    yasna::parse_der(elements(pkcs8)?.get(2)?, |reader| reader.read_bytes()).ok()
}

/// Pads a big-endian number to `length` bytes. Returns `None` if it is longer.
pub(crate) fn left_pad(number: &[u8], length: usize) -> Option<Vec<u8>> {
    let mut padded = vec![0; length];
    padded[length.checked_sub(number.len())?..].copy_from_slice(number);
    Some(padded)
}

pub(crate) fn write_pem(label: &str, der: &[u8]) -> String {
    pem::encode(label, der) + "\n"
}

/// The contents of the blocks whose label ends with `label`; none if any block is damaged.
pub(crate) fn read_pem(label: &str, text: &str) -> Vec<Vec<u8>> {
    let blocks = pem::blocks(text).unwrap_or_default().into_iter();
    blocks.filter(|block| block.label.ends_with(label)).map(|block| block.der.to_vec()).collect()
}
