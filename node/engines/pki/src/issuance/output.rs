//! Certificates and keys in responses.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conclave_mount::Hint;
use conclave_mount::fields::Boolean;
use conclave_x509::{Certificate, PrivateKey, colon_hex, pem};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use zeroize::ZeroizeOnDrop;

use crate::catalog::{Issuer, Link};
use crate::error::{Cause, Result};
use crate::fields::{is_set, no_effect};

#[derive(Default, Deserialize, JsonSchema)]
pub(crate) struct Output {
    /// `pem`, `der` (in base64), or `pem_bundle` for the key, certificate and chain in one field.
    #[schemars(transform = Hint::OneOf(&["pem", "der", "pem_bundle"]))]
    format: Option<Format>,
    /// `pkcs8`, or by default PKCS #1 for RSA and SEC 1 for EC keys.
    #[schemars(transform = Hint::OneOf(&["der", "pkcs8"]))]
    private_key_format: Option<KeyFormat>,
    /// Leave self-signed certificates out of `ca_chain`.
    remove_roots_from_chain: Option<Boolean>,
}

#[derive(Clone, Copy, PartialEq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Format {
    #[serde(alias = "")]
    Pem,
    Der,
    PemBundle,
}

#[derive(Clone, Copy, PartialEq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum KeyFormat {
    #[serde(alias = "")]
    Der,
    Pem,
    Pkcs8,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Issued {
    /// The certificate, or the whole bundle.
    certificate: String,
    /// The issuer's certificate.
    issuing_ca: String,
    /// The chain up to the root.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) ca_chain: Vec<String>,
    /// The certificate's serial number.
    #[schemars(transform = Hint::Public)]
    serial_number: String,
    /// The expiry time in Unix seconds.
    expiration: u64,
    /// The issuer's key identifier.
    #[serde(skip_serializing_if = "Option::is_none")]
    authority_key_id: Option<String>,
    #[serde(flatten)]
    key: Option<ExportedKey>,
}

#[derive(Serialize, JsonSchema, ZeroizeOnDrop)]
pub(crate) struct ExportedKey {
    /// The private key. It cannot be read again.
    pub(crate) private_key: String,
    /// `rsa`, `ec` or `ed25519`.
    private_key_type: String,
}

impl Output {
    /// A self-signed certificate has no `issuer`.
    pub(crate) fn issued(
        &self,
        certificate: &Certificate,
        issuer: Option<&Issuer>,
        key: Option<&PrivateKey>,
    ) -> Result<Issued> {
        let encode = |link: &Link| match self.format {
            Some(Format::Der) => self.certificate(&link.certificate),
            _ => link.pem.clone(),
        };
        let links = issuer.iter().flat_map(|issuer| &issuer.chain);
        let links = links.filter(|link| !(link.is_root && is_set(self.remove_roots_from_chain)));
        let ca_chain: Vec<_> = links.map(|link| encode(link)).collect();
        let (own, key) = (self.certificate(certificate), key.map(|key| self.key(key)).transpose()?);
        Ok(Issued {
            issuing_ca: issuer.map_or_else(|| own.clone(), |issuer| encode(&issuer.own)),
            certificate: self.bundle(key.as_ref(), own, &ca_chain),
            ca_chain,
            serial_number: certificate.serial.to_string(),
            expiration: certificate.not_after,
            authority_key_id: issuer.map(|issuer| colon_hex(&issuer.subject_key_id)),
            key,
        })
    }

    pub(crate) fn unused_key_format(&self, key: Option<&PrivateKey>) -> Vec<String> {
        let is_unused = key.is_none() && self.private_key_format == Some(KeyFormat::Pkcs8);
        no_effect([("private_key_format", is_unused)], "the response has no private key")
    }

    pub(crate) fn certificate(&self, certificate: &Certificate) -> String {
        self.encode("CERTIFICATE", &certificate.der)
    }

    pub(crate) fn key(&self, key: &PrivateKey) -> Result<ExportedKey> {
        let private_key = if self.private_key_format == Some(KeyFormat::Pkcs8) {
            self.encode("PRIVATE KEY", &key.pkcs8().internal()?)
        } else {
            let block = key.traditional().internal()?;
            self.encode(&block.label, &block.der)
        };
        Ok(ExportedKey { private_key, private_key_type: key.key_type().name().into() })
    }

    /// `main` alone, unless a bundle was requested.
    pub(crate) fn bundle(
        &self,
        key: Option<&ExportedKey>,
        main: String,
        chain: &[String],
    ) -> String {
        if self.format != Some(Format::PemBundle) {
            return main;
        }
        let parts = key.map(|key| &key.private_key).into_iter().chain([&main]).chain(chain);
        parts.map(String::as_str).collect::<Vec<_>>().join("\n")
    }

    pub(crate) fn encode(&self, label: &str, der: &[u8]) -> String {
        self.format.unwrap_or(Format::Pem).encode(label, der)
    }
}

impl Format {
    pub(crate) fn encode(self, label: &str, der: &[u8]) -> String {
        if self == Self::Der { STANDARD.encode(der) } else { pem::encode(label, der) }
    }
}
