//! A client certificate with its private key.

use std::sync::Arc;

use conclave_x509::pem;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};

use crate::{Error, certificate};

/// A client's certificate chain and key.
#[derive(Debug, Clone)]
pub struct Identity(pub(crate) Arc<CertifiedKey>);

impl Identity {
    /// Reads a chain in any order, and a key in PKCS #1, PKCS #8 or SEC 1. Both may be the same text.
    ///
    /// # Errors
    /// The certificate or the key is missing or unusable, or they do not belong together.
    pub fn from_pem(chain: &[u8], key: &[u8]) -> Result<Self, Error> {
        let mut chain = certificate::all_from_pem(chain);
        if chain.is_empty() {
            return Err(Error::NoCertificate);
        }
        let key = signing_key(key)?;
        let public = key.public_key().ok_or(Error::UnsupportedKey)?;
        let has_key = |der: &CertificateDer<'_>| {
            certificate::parse(der).is_ok_and(|parsed| parsed.public_key() == &*public)
        };
        let own = chain.iter().position(has_key).ok_or(Error::KeyMismatch)?;
        chain[..=own].rotate_right(1);
        Ok(Self(Arc::new(CertifiedKey::new(chain, key))))
    }
}

fn signing_key(file: &[u8]) -> Result<Arc<dyn SigningKey>, Error> {
    let text = pem::text(file);
    let section = pem::sections(&text).find(|section| section.label.ends_with("PRIVATE KEY"));
    let section = section.ok_or(Error::NoKey)?;
    if section.is_encrypted() {
        return Err(Error::EncryptedKey);
    }
    let der = section.der().ok_or(Error::UnsupportedKey)?;
    // The label often names another format than the content has.
    let der = der.as_slice();
    let formats = [
        PrivateKeyDer::Pkcs8(der.into()),
        PrivateKeyDer::Pkcs1(der.into()),
        PrivateKeyDer::Sec1(der.into()),
    ];
    formats.iter().find_map(|key| any_supported_type(key).ok()).ok_or(Error::UnsupportedKey)
}
