//! Identifies a certificate by its hash.

use aws_lc_rs::digest::{SHA256, digest};

use crate::certificate::all_from_pem;

/// The SHA-256 of a certificate's DER encoding, as browsers and OpenSSL show it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fingerprint([u8; 32]);

impl Fingerprint {
    /// Parses 64 hex digits of either case, ignoring colons and white space.
    pub fn parse(text: &str) -> Option<Self> {
        let digits = text.replace(|it: char| it == ':' || it.is_whitespace(), "");
        hex::decode(digits).ok()?.try_into().ok().map(Self)
    }

    /// The matching certificate in untrusted PEM text. It is encoded again, so that nothing else in
    /// the text becomes trusted with it.
    pub fn select(&self, pem: &str) -> Option<String> {
        let mut all = all_from_pem(pem.as_bytes()).into_iter();
        let der = all.find(|der| digest(&SHA256, der).as_ref() == self.0)?;
        Some(format!("{}\n", conclave_x509::pem::encode("CERTIFICATE", &der).trim_end()))
    }
}
