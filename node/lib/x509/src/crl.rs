//! Certificate revocation lists (RFC 5280, section 5).

use der::asn1::Int;
use der::{Any, Decode, Encode, Sequence};
use x509_cert::spki::AlgorithmIdentifierOwned;
use x509_cert::time::Time;

use crate::extension::{self, non_empty};
use crate::signed::{Signatory, Signed, Unsigned};
use crate::{Certificate, Error, Extension, Name, Result, Serial, Signer, date_time, oid, pem};

/// A parsed CRL. Parsing does not verify it.
pub struct Crl {
    /// The issuer's subject.
    pub issuer: Name,
    /// When it was issued.
    pub this_update: u64,
    /// When it expires.
    pub next_update: Option<u64>,
    /// The revoked certificates.
    pub entries: Vec<CrlEntry>,
    /// The CRL's own extensions.
    pub extensions: Vec<Extension>,
    der: Vec<u8>,
}

/// A revoked certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CrlEntry {
    /// Its serial number.
    pub serial: Serial,
    /// When it was revoked.
    pub revoked_at: u64,
    /// Such as the reason.
    pub extensions: Vec<Extension>,
}

impl Crl {
    /// Parses DER, which blank space may follow, or PEM in any encoding.
    pub fn parse(bytes: &[u8]) -> Result<Self> {
        let der = match Signed::from_der_partial(bytes) {
            Ok((_, rest)) if rest.iter().all(|byte| *byte == 0 || byte.is_ascii_whitespace()) => {
                bytes[..bytes.len() - rest.len()].to_vec()
            }
            Ok(_) => return Err(Error::new("data follows the CRL; use PEM for several CRLs")),
            Err(_) => pem::first(&pem::text(bytes), "CRL")?.der.to_vec(),
        };
        let content: Content = Signed::from_der(&der)?.content.decode_as()?;
        let seconds = |time: Time| time.to_unix_duration().as_secs();
        let entries = content.entries.into_iter().flatten().map(|entry| {
            Ok(CrlEntry {
                serial: Serial::from_int(&entry.serial)?,
                revoked_at: seconds(entry.revoked_at),
                extensions: entry.extensions.unwrap_or_default(),
            })
        });
        Ok(Self {
            issuer: Name::parse(content.issuer)?,
            this_update: seconds(content.this_update),
            next_update: content.next_update.map(seconds),
            entries: entries.collect::<Result<_>>()?,
            extensions: content.extensions.unwrap_or_default(),
            der,
        })
    }

    /// The CRL number, if it has one that fits.
    pub fn number(&self) -> Option<u64> {
        extension::decode(&self.extensions, oid::CRL_NUMBER).ok()?
    }

    /// Whether `issuer`'s name and key signed it.
    pub fn is_signed_by(&self, issuer: &Certificate) -> bool {
        self.issuer.matches(&issuer.subject)
            && Signed::from_der(&self.der).is_ok_and(|crl| crl.is_signed_by(&issuer.public_key))
    }
}

/// A CRL to be signed, without its entries.
pub struct CrlTemplate {
    /// The CRL number.
    pub number: u64,
    /// For a delta CRL, the number of its base.
    pub base_number: Option<u64>,
    /// When it is issued.
    pub this_update: u64,
    /// When it expires.
    pub next_update: u64,
    /// Extensions other than the two numbers.
    pub extensions: Vec<Extension>,
}

impl CrlTemplate {
    /// Returns the signed CRL as DER.
    pub fn sign(
        self,
        entries: impl IntoIterator<Item = CrlEntry>,
        signer: &Signer<'_>,
    ) -> Result<Vec<u8>> {
        signer.sign(|signer| self.unsigned(entries, signer))
    }

    /// Encodes the CRL for a signature that is made elsewhere.
    pub(crate) fn unsigned(
        mut self,
        entries: impl IntoIterator<Item = CrlEntry>,
        signer: &Signatory<'_>,
    ) -> Result<Unsigned<Vec<u8>>> {
        self.extensions.push(extension::encode(oid::CRL_NUMBER, false, &self.number)?);
        if let Some(base) = self.base_number {
            self.extensions.push(extension::encode(oid::DELTA_CRL_INDICATOR, true, &base)?);
        }
        let entries = entries.into_iter().map(|entry| {
            Ok(Entry {
                serial: entry.serial.to_int()?,
                revoked_at: date_time(entry.revoked_at)?.into(),
                extensions: non_empty(entry.extensions),
            })
        });
        let content = Content {
            version: Some(1),
            algorithm: signer.algorithm.identifier()?,
            issuer: signer.name.0.clone(),
            this_update: date_time(self.this_update)?.into(),
            next_update: Some(date_time(self.next_update)?.into()),
            entries: non_empty(entries.collect::<Result<_>>()?),
            extensions: Some(extension::unique(self.extensions)?),
        };
        Ok(signer.unsigned(content.to_der()?, Ok))
    }
}

/// `TBSCertList`. The type in `x509-cert` requires the version, which version 1 CRLs omit.
#[derive(Sequence)]
struct Content {
    version: Option<u8>,
    algorithm: AlgorithmIdentifierOwned,
    issuer: Any,
    this_update: Time,
    next_update: Option<Time>,
    entries: Option<Vec<Entry>>,
    #[asn1(context_specific = "0", optional = "true")]
    extensions: Option<Vec<Extension>>,
}

#[derive(Sequence)]
struct Entry {
    serial: Int,
    revoked_at: Time,
    extensions: Option<Vec<Extension>>,
}
