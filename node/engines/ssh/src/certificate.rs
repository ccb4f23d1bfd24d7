//! Encodes and signs an OpenSSH certificate.
//!
//! `ssh_key`'s builder is not used: in debug builds it verifies the result, which needs a second set of
//! cryptography crates.

use std::collections::BTreeSet;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use conclave_x509::{Algorithm, Hash, KeyType};
use der::Decode;
use der::asn1::UintRef;
use ssh_key::certificate::{CertType, OptionsMap};
use ssh_key::encoding::Encode;
use ssh_key::{Mpint, PublicKey};

use crate::ca::Authority;
use crate::keys::Failure;

/// What a certificate states about a key. Times are Unix seconds.
pub(crate) struct Claims {
    pub(crate) nonce: [u8; 32],
    pub(crate) serial: u64,
    pub(crate) kind: CertType,
    pub(crate) key_id: String,
    pub(crate) principals: BTreeSet<String>,
    pub(crate) valid_after: u64,
    pub(crate) valid_before: u64,
    pub(crate) critical_options: OptionsMap,
    pub(crate) extensions: OptionsMap,
}

impl Claims {
    /// Returns the content of a `-cert.pub` file.
    pub(crate) fn sign(
        &self,
        key: &PublicKey,
        ca: &Authority,
        rsa_signer: &str,
    ) -> Result<String, Failure> {
        let key_type = key.algorithm().as_str().to_owned();
        let name = format!("{}-cert-v01@openssh.com", key_type.trim_end_matches("@openssh.com"));
        let (mut out, mut principals) = (Vec::<u8>::new(), Vec::<u8>::new());
        self.principals.iter().try_for_each(|principal| principal.encode(&mut principals))?;
        name.encode(&mut out)?;
        self.nonce.as_slice().encode(&mut out)?;
        out.extend(key.to_bytes()?.iter().skip(key_type.encoded_len()?));
        self.serial.encode(&mut out)?;
        self.kind.encode(&mut out)?;
        self.key_id.encode(&mut out)?;
        principals.encode(&mut out)?;
        self.valid_after.encode(&mut out)?;
        self.valid_before.encode(&mut out)?;
        self.critical_options.encode(&mut out)?;
        self.extensions.encode(&mut out)?;
        RESERVED.encode(&mut out)?;
        ca.public_key.to_bytes()?.encode(&mut out)?;
        signature(ca, rsa_signer, &out)?.encode(&mut out)?;
        Ok(format!("{name} {}\n", BASE64_STANDARD.encode(out)))
    }
}

fn signature(ca: &Authority, rsa_signer: &str, message: &[u8]) -> Result<Vec<u8>, Failure> {
    let key_type = ca.public_key.algorithm();
    let (name, algorithm) = match (ca.key.key_type(), rsa_signer) {
        (KeyType::Rsa(_), "rsa-sha2-512") => (rsa_signer, Algorithm::Rsa(Hash::Sha512)),
        (KeyType::Rsa(_), _) => ("rsa-sha2-256", Algorithm::Rsa(Hash::Sha256)),
        (other, _) => (key_type.as_str(), other.algorithm()),
    };
    let mut blob = ca.key.sign(algorithm, message)?;
    if let Algorithm::Ecdsa(_) = algorithm {
        // RFC 5656 §3.1.2: r and s as two mpints.
        let der = std::mem::take(&mut blob);
        for integer in Vec::<UintRef<'_>>::from_der(&der)? {
            Mpint::from_bytes(integer.as_bytes())?.encode(&mut blob)?;
        }
    }
    let mut out = Vec::new();
    name.encode(&mut out)?;
    blob.encode(&mut out)?;
    Ok(out)
}

const RESERVED: &str = "";
