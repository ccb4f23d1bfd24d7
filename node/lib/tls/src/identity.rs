//! A node's key pair. It is stored outside the barrier, so that a sealed node can reach its peers.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};

use conclave_system::files;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData as _};
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use zeroize::Zeroizing;

use crate::{CaCertificate, SpkiPin, TlsError, authority, read_optional};

/// A node's key and certificate, and the CA certificate. Self-signed until the node joins.
pub struct NodeIdentity {
    directory: PathBuf,
    key: KeyPair,
    pin: SpkiPin,
    current: RwLock<Current>,
}

#[derive(Clone)]
struct Current {
    certified: Arc<CertifiedKey>,
    authority: Option<CaCertificate>,
}

impl NodeIdentity {
    /// Loads `tls/node.key`, `tls/node.crt` and `tls/ca.crt` from the data directory, or generates
    /// a key and a self-signed certificate.
    ///
    /// # Errors
    /// A file is unreadable or does not match the others.
    pub fn load_or_make(data_directory: &Path, node_name: &str) -> Result<Arc<Self>, TlsError> {
        let directory = data_directory.join("tls");
        files::restrict_dir(&directory).map_err(TlsError::of_file(&directory))?;
        let key = load_or_make_key(&directory.join(KEY_FILE))?;
        let pin = SpkiPin::of_spki(&key.subject_public_key_info());
        let (certificate_file, ca_file) =
            (directory.join(CERTIFICATE_FILE), directory.join(CA_FILE));
        let certificate = match read_certificate(&certificate_file)? {
            Some(certificate) => certificate,
            None => make_self_signed(&directory, &key, node_name)?,
        };
        let authority = read_certificate(&ca_file)?
            .map(|der| CaCertificate::from_der(&der))
            .transpose()
            .map_err(in_file(&ca_file))?;
        let certified = certify(&key, pin, certificate).map_err(in_file(&certificate_file))?;
        let current = RwLock::new(Current { certified, authority });
        Ok(Arc::new(Self { directory, key, pin, current }))
    }

    /// The pin by which peers identify this node.
    #[must_use]
    pub fn pin(&self) -> SpkiPin {
        self.pin
    }

    /// The cluster CA, once this node has joined.
    #[must_use]
    pub fn authority(&self) -> Option<CaCertificate> {
        self.current().authority
    }

    /// The node ID in this node's certificate, once the CA has issued one.
    #[must_use]
    pub fn node_id(&self) -> Option<u64> {
        let current = self.current();
        current.authority?.node_id_of(current.certified.end_entity_cert().ok()?).ok()
    }

    /// The node ID in `certificate`, if this cluster issued it.
    #[must_use]
    pub fn peer_node_id(&self, certificate: &CertificateDer<'_>) -> Option<u64> {
        let current = self.current();
        let authority = current.authority?;
        let (_, own) = authority.node_of(current.certified.end_entity_cert().ok()?).ok()?;
        let (node_id, cluster) = authority.node_of(certificate).ok()?;
        (cluster == own).then_some(node_id)
    }

    /// A PKCS#10 request for this node's key, DER.
    ///
    /// # Errors
    /// [`TlsError::Make`] if signing fails.
    pub fn make_csr(&self, node_name: &str) -> Result<Vec<u8>, TlsError> {
        let mut params = rcgen::CertificateParams::new(Vec::new())?;
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(rcgen::DnType::CommonName, node_name);
        Ok(params.serialize_request(&self.key)?.der().to_vec())
    }

    /// Installs the issued certificate and the CA certificate for new connections. The CA file is
    /// written last, so after a crash in between the node joins again.
    ///
    /// # Errors
    /// The certificate does not match the key or the CA, or a file cannot be written.
    pub fn install(&self, certificate: &[u8], ca_certificate: &[u8]) -> Result<(), TlsError> {
        let authority = CaCertificate::from_der(ca_certificate)?;
        let certificate = CertificateDer::from(certificate.to_vec());
        authority.node_id_of(&certificate)?;
        let certified = certify(&self.key, self.pin, certificate.clone())?;
        write_certificate(&self.directory.join(CERTIFICATE_FILE), &certificate)?;
        write_certificate(&self.directory.join(CA_FILE), ca_certificate)?;
        *self.current.write().unwrap_or_else(PoisonError::into_inner) =
            Current { certified, authority: Some(authority) };
        Ok(())
    }

    fn current(&self) -> Current {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl fmt::Debug for NodeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeIdentity").field("pin", &self.pin).finish_non_exhaustive()
    }
}

impl ResolvesServerCert for NodeIdentity {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current().certified)
    }
}

impl ResolvesClientCert for NodeIdentity {
    fn resolve(&self, _hints: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.current().certified)
    }

    fn has_certs(&self) -> bool {
        true
    }
}

fn load_or_make_key(path: &Path) -> Result<KeyPair, TlsError> {
    let Some(pem) = read_optional(path)? else {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let pem = Zeroizing::new(key.serialize_pem());
        files::replace(path, pem.as_bytes()).map_err(TlsError::of_file(path))?;
        return Ok(key);
    };
    let unusable = || TlsError::Content { path: path.to_owned(), what: "private key" };
    let der = PrivatePkcs8KeyDer::from_pem_slice(&pem).map_err(|_| unusable())?;
    authority::key_pair(der.secret_pkcs8_der()).map_err(|_| unusable())
}

fn make_self_signed(
    directory: &Path,
    key: &KeyPair,
    node_name: &str,
) -> Result<CertificateDer<'static>, TlsError> {
    let certificate = authority::long_lived(node_name)?.self_signed(key)?.der().clone();
    write_certificate(&directory.join(CERTIFICATE_FILE), &certificate)?;
    Ok(certificate)
}

fn read_certificate(path: &Path) -> Result<Option<CertificateDer<'static>>, TlsError> {
    let Some(pem) = read_optional(path)? else { return Ok(None) };
    CertificateDer::from_pem_slice(&pem)
        .map(Some)
        .map_err(|_| TlsError::Content { path: path.to_owned(), what: "certificate" })
}

/// Attributes an invalid certificate to a file instead of a peer.
fn in_file(path: &Path) -> impl FnOnce(TlsError) -> TlsError {
    move |error| match error {
        TlsError::Certificate(_) | TlsError::Foreign(_) => {
            TlsError::Content { path: path.to_owned(), what: "certificate" }
        }
        TlsError::Mismatch(why) => TlsError::Mismatch(format!("{}: {why}", path.display())),
        other => other,
    }
}

fn write_certificate(path: &Path, der: &[u8]) -> Result<(), TlsError> {
    let pem = super::dev::certificate_pem(der);
    files::replace(path, pem.as_bytes()).map_err(TlsError::of_file(path))
}

/// Checks that the certificate matches the key, and pairs them.
fn certify(
    key: &KeyPair,
    pin: SpkiPin,
    certificate: CertificateDer<'static>,
) -> Result<Arc<CertifiedKey>, TlsError> {
    if SpkiPin::of_certificate(&certificate)? != pin {
        return Err(TlsError::Mismatch("the certificate is for another key".to_owned()));
    }
    let der = PrivatePkcs8KeyDer::from(key.serialize_der());
    CertifiedKey::from_der(vec![certificate], der.into(), &super::provider())
        .map(Arc::new)
        .map_err(|error| TlsError::Mismatch(error.to_string()))
}

const KEY_FILE: &str = "node.key";
const CERTIFICATE_FILE: &str = "node.crt";
const CA_FILE: &str = "ca.crt";
