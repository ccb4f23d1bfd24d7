//! Encodes and signs an OpenSSH certificate.
//!
//! `ssh_key`'s builder is not used: in debug builds it verifies the result, which needs a second set of
//! cryptography crates.

use std::collections::BTreeSet;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use conclave_mount::EngineError;
use conclave_mount::internal::managed_keys::SigningKey;
use conclave_x509::{Algorithm, Hash, KeyType};
use der::Decode;
use der::asn1::UintRef;
use ssh_key::certificate::{CertType, OptionsMap};
use ssh_key::encoding::Encode;
use ssh_key::{Mpint, PublicKey};

use crate::keys::{Failure, internal};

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
    pub(crate) async fn sign(
        &self,
        key: &PublicKey,
        (ca_public, ca): (&PublicKey, &SigningKey),
        rsa_signer: &str,
    ) -> Result<String, EngineError> {
        let (signature_name, algorithm) = algorithm(ca, rsa_signer)?;
        let (name, mut out) = self.encode(key, ca_public).map_err(internal)?;
        let blob = ca.sign(algorithm, &out).await?;
        append_signature(signature_name, algorithm, blob, &mut out).map_err(internal)?;
        Ok(format!("{name} {}\n", BASE64_STANDARD.encode(out)))
    }

    /// Returns the certificate's type and the bytes to sign.
    fn encode(&self, key: &PublicKey, ca: &PublicKey) -> Result<(String, Vec<u8>), Failure> {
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
        ca.to_bytes()?.encode(&mut out)?;
        Ok((name, out))
    }
}

/// The algorithm for a role's `algorithm_signer`, with its name in OpenSSH.
pub(crate) fn algorithm(
    ca: &SigningKey,
    rsa_signer: &str,
) -> Result<(&'static str, Algorithm), EngineError> {
    let algorithm = match (ca.key_type(), rsa_signer) {
        (KeyType::Rsa(_), "rsa-sha2-256") => Algorithm::Rsa(Hash::Sha256),
        (KeyType::Rsa(_), "rsa-sha2-512") => Algorithm::Rsa(Hash::Sha512),
        (KeyType::Rsa(_), _) => ca.algorithm(Algorithm::Rsa(Hash::Sha256)),
        (other, _) => ca.algorithm(other.algorithm()),
    };
    let name = match (ca.key_type(), algorithm) {
        (_, Algorithm::Rsa(Hash::Sha256)) => "rsa-sha2-256",
        (_, Algorithm::Rsa(Hash::Sha512)) => "rsa-sha2-512",
        (KeyType::P256, Algorithm::Ecdsa(Hash::Sha256)) => "ecdsa-sha2-nistp256",
        (KeyType::P384, Algorithm::Ecdsa(Hash::Sha384)) => "ecdsa-sha2-nistp384",
        (KeyType::P521, Algorithm::Ecdsa(Hash::Sha512)) => "ecdsa-sha2-nistp521",
        (_, Algorithm::Ed25519) => "ssh-ed25519",
        _ => {
            return Err(EngineError::invalid(format!(
                "the managed key signs only with {algorithm}, which SSH does not have for its type"
            )));
        }
    };
    Ok((name, algorithm))
}

fn append_signature(
    name: &str,
    algorithm: Algorithm,
    mut blob: Vec<u8>,
    certificate: &mut Vec<u8>,
) -> Result<(), Failure> {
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
    Ok(out.encode(certificate)?)
}

const RESERVED: &str = "";
