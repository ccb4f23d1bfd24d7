//! The stored catalog, and the changes that routes make to it.

use conclave_mount::internal::managed_keys::Binding;
use conclave_mount::{Context, Hint};
use conclave_x509::{Algorithm, Certificate, Hash, PublicKey, extension};
use prost::Message;
use zeroize::ZeroizeOnDrop;

use super::chain::Origin;
use super::{CaKey, Cluster, Urls};
use crate::error::{Cause, Result, ensure};
use crate::fields::make_id;
use crate::settings::settings;

pub(crate) const ISSUING: &str = "issuing-certificates";
pub(crate) const CRL_SIGNING: &str = "crl-signing";
pub(crate) const OCSP_SIGNING: &str = "ocsp-signing";
pub(crate) const READ_ONLY: &str = "read-only";

#[derive(Clone, Message)]
pub(crate) struct CatalogRecord {
    #[prost(message, repeated, tag = "1")]
    pub(crate) issuers: Vec<IssuerRecord>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) keys: Vec<KeyRecord>,
    #[prost(string, tag = "3")]
    pub(crate) default_issuer: String,
    #[prost(string, tag = "4")]
    pub(crate) default_key: String,
    #[prost(bool, tag = "5")]
    pub(crate) default_follows_latest_issuer: bool,
    #[prost(message, required, tag = "6")]
    pub(crate) urls: Urls,
    #[prost(message, required, tag = "7")]
    pub(crate) cluster: Cluster,
}

#[derive(Clone, Message)]
pub(crate) struct IssuerRecord {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) der: Vec<u8>,
    #[prost(message, required, tag = "3")]
    pub(crate) settings: IssuerSettings,
    /// 0 unless it is revoked.
    #[prost(uint64, tag = "4")]
    pub(crate) revoked_ms: u64,
    /// Absent until the certificate's signature has been checked.
    #[prost(message, optional, tag = "5")]
    pub(crate) origin: Option<Origin>,
}

#[derive(Clone, Message)]
pub(crate) struct KeyRecord {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    #[prost(string, tag = "2")]
    pub(crate) name: String,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) public_key: Vec<u8>,
    /// Whether its row has a binding instead of a private key.
    #[prost(bool, tag = "4")]
    pub(crate) is_managed: bool,
}

impl KeyRecord {
    /// The path that reads it.
    pub(crate) fn path(&self) -> String {
        format!("key/{}", if self.name.is_empty() { &self.id } else { &self.name })
    }
}

#[derive(Message, ZeroizeOnDrop)]
#[prost(skip_debug)]
pub(super) struct PrivateKeyRecord {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) pkcs8: Vec<u8>,
    /// The wall time at which the mount got the key; 0 if an earlier release stored it.
    #[prost(uint64, tag = "2")]
    pub(super) created_ms: u64,
    /// Replaces `pkcs8` for a key on a device.
    #[prost(message, optional, tag = "3")]
    #[zeroize(skip)]
    pub(super) managed: Option<Binding>,
}

settings! {
    /// What an operator can change about an issuer.
    IssuerSettings, IssuerUpdate {
        Text {
            /// A unique name other than `default`.
            #[schemars(transform = Hint::Essential(1))]
            1 issuer_name,
            /// For a certificate that would outlive the issuer: `err`, `truncate`, `permit`, or
            /// `always_enforce_err`, which also applies to intermediates and ACME.
            #[schemars(transform = Hint::OneOf(&[
                "err", "truncate", "permit", "always_enforce_err",
            ]))]
            2 leaf_not_after_behavior = "err",
            /// The algorithm for CRLs and OCSP, such as `SHA384WithRSAPSS`.
            3 revocation_signature_algorithm,
        }
        List {
            /// Any of `issuing-certificates`, `crl-signing`, `ocsp-signing` and `read-only`.
            4 usage = [CRL_SIGNING, ISSUING, OCSP_SIGNING, READ_ONLY],
            /// The issuers to return as the chain, starting with `self`.
            5 manual_chain,
            /// URLs of this issuer's certificate. Any URL here replaces all of `config/urls`.
            6 issuing_certificates,
            /// URLs of its CRL.
            7 crl_distribution_points,
            /// URLs of its delta CRL.
            8 delta_crl_distribution_points,
            /// URLs of its OCSP responder.
            9 ocsp_servers,
        }
        Boolean {
            /// Expand `{{issuer_id}}`, `{{cluster_path}}` and `{{cluster_aia_path}}` in the URLs.
            10 enable_aia_url_templating,
            /// Do not warn of unknown critical extensions in a certificate or its chain.
            11 disable_critical_extension_checks,
            /// Issue even if the chain exceeds a CA's path length.
            12 disable_path_length_checks,
            /// Do not warn of subjects in `manual_chain` that do not match an issuer name.
            13 disable_name_checks,
            /// Issue even if a name violates the name constraints of the chain.
            14 disable_name_constraint_checks,
        }
    }
}

impl IssuerSettings {
    pub(crate) fn urls(&self) -> Urls {
        Urls {
            issuing_certificates: self.issuing_certificates.clone(),
            crl_distribution_points: self.crl_distribution_points.clone(),
            delta_crl_distribution_points: self.delta_crl_distribution_points.clone(),
            ocsp_servers: self.ocsp_servers.clone(),
            enable_templating: self.enable_aia_url_templating,
        }
    }

    pub(crate) fn allows(&self, usage: &str) -> bool {
        self.usage.iter().any(|allowed| allowed == usage)
    }

    pub(crate) fn revocation_algorithm(&self) -> Option<Algorithm> {
        let name = &self.revocation_signature_algorithm;
        ALGORITHMS.iter().find(|row| row.0.eq_ignore_ascii_case(name)).map(|row| row.1)
    }

    pub(crate) fn set_revocation_algorithm(&mut self, algorithm: Algorithm) {
        let row = ALGORITHMS.iter().find(|row| row.1 == algorithm);
        self.revocation_signature_algorithm = row.map_or("", |row| row.0).into();
    }
}

impl CatalogRecord {
    pub(crate) fn key_for(&self, public_key: &PublicKey) -> Option<&KeyRecord> {
        self.keys.iter().find(|key| key.public_key == public_key.as_bytes())
    }

    /// Stores a key, or returns its record if it is already there.
    pub(crate) fn add_key(
        &mut self,
        cx: &mut Context<'_>,
        key: &CaKey,
        name: &str,
    ) -> Result<KeyRecord> {
        if self.key_for(key.public_key()).is_none() {
            cx.admit_new_key()?;
        }
        let id = make_id(cx);
        self.add_key_as(cx, &id, key, name)
    }

    /// Like [`add_key`](Self::add_key), with the ID for a new key.
    pub(crate) fn add_key_as(
        &mut self,
        cx: &mut Context<'_>,
        id: &str,
        key: &CaKey,
        name: &str,
    ) -> Result<KeyRecord> {
        let pkcs8 = key.private_key().map(|key| key.pkcs8().internal()).transpose()?;
        let (pkcs8, managed) =
            (pkcs8.map(|der| der.to_vec()).unwrap_or_default(), key.binding().cloned());
        let (is_managed, created_ms) = (managed.is_some(), cx.wall_time_ms());
        let row = PrivateKeyRecord { pkcs8, created_ms, managed };
        if let Some(existing) = self.key_for(key.public_key()) {
            let id = &existing.id;
            ensure!(
                existing.is_managed || !is_managed,
                "key {id} is a software copy of the managed key; generate a new key on the device"
            );
            ensure!(
                is_managed || !existing.is_managed,
                "key {id} is this key on a device; to use it in software, import it into another mount"
            );
            // The same key may be registered under a new name.
            if is_managed {
                cx.store(&key_row(id), &row)?;
            }
            return Ok(existing.clone());
        }
        let public_key = key.public_key().as_bytes().to_vec();
        let record = KeyRecord { id: id.to_owned(), name: name.to_owned(), public_key, is_managed };
        cx.store(&key_row(&record.id), &row)?;
        if self.default_key.is_empty() {
            self.default_key.clone_from(&record.id);
        }
        if self.default_issuer.is_empty() {
            let owner = self.issuers.iter().find(|issuer| {
                Certificate::from_der(&issuer.der)
                    .is_ok_and(|ca| ca.public_key == *key.public_key())
            });
            self.default_issuer = owner.map(|issuer| issuer.id.clone()).unwrap_or_default();
        }
        self.keys.push(record.clone());
        Ok(record)
    }

    /// Leaves the private key to [`deleted::save`](super::deleted::save).
    pub(crate) fn remove_key(&mut self, id: &str) {
        self.keys.retain(|key| key.id != id);
        if self.default_key == id {
            self.default_key.clear();
        }
    }

    pub(crate) fn add_issuer(
        &mut self,
        id: &str,
        certificate: &Certificate,
        mut settings: IssuerSettings,
    ) {
        if certificate.key_usage().is_some_and(|usage| usage & extension::CRL_SIGN == 0) {
            settings.usage.retain(|usage| usage != CRL_SIGNING);
        }
        let becomes_default = self.default_issuer.is_empty() || self.default_follows_latest_issuer;
        if becomes_default && self.key_for(&certificate.public_key).is_some() {
            self.default_issuer = id.to_owned();
        }
        let (id, der) = (id.to_owned(), certificate.der.clone());
        self.issuers.push(IssuerRecord { id, der, settings, revoked_ms: 0, origin: None });
    }

    pub(crate) fn replace_issuer(&mut self, record: IssuerRecord) {
        if let Some(issuer) = self.issuers.iter_mut().find(|issuer| issuer.id == record.id) {
            *issuer = record;
        }
    }

    pub(crate) fn remove_issuer(&mut self, id: &str) {
        self.issuers.retain(|issuer| issuer.id != id);
        for issuer in &mut self.issuers {
            issuer.settings.manual_chain.retain(|link| link != id);
        }
        if self.default_issuer == id {
            self.default_issuer.clear();
        }
    }

    pub(super) fn check_names(&self) -> Result<()> {
        self.check_issuer_name("")?;
        self.check_key_name("")
    }

    /// Checks that a new issuer could have this name, before its key is generated.
    pub(crate) fn check_issuer_name(&self, name: &str) -> Result<()> {
        let issuers = self.issuers.iter().map(|one| (&*one.id, &*one.settings.issuer_name));
        check_names("issuer", &issuers.chain([("", name)]).collect::<Vec<_>>())
    }

    /// The same for a new key.
    pub(crate) fn check_key_name(&self, name: &str) -> Result<()> {
        let keys = self.keys.iter().map(|key| (&*key.id, &*key.name));
        check_names("key", &keys.chain([("", name)]).collect::<Vec<_>>())
    }
}

/// Every reference must resolve to one entry.
fn check_names(kind: &str, entries: &[(&str, &str)]) -> Result<()> {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    for (id, name) in entries.iter().filter(|(_, name)| !name.is_empty()) {
        let is_valid = name.starts_with(is_word)
            && name.len() <= conclave_mount::path::SEGMENT_BYTES_MAX
            && name.chars().all(|c| is_word(c) || "-.".contains(c));
        ensure!(is_valid, "{kind}_name may hold only letters, digits, '_', '-' and '.'");
        ensure!(!name.eq_ignore_ascii_case("default"), "the {kind} name 'default' is reserved");
        let mut others = entries.iter().filter(|other| other.0 != *id);
        let is_free = others.all(|other| other.0 != *name && other.1 != *name);
        ensure!(is_free, "{kind} name already in use");
    }
    Ok(())
}

pub(super) fn key_row(id: &str) -> String {
    format!("keys/{id}")
}

const ALGORITHMS: [(&str, Algorithm); 11] = [
    ("SHA256WithRSA", Algorithm::Rsa(Hash::Sha256)),
    ("SHA384WithRSA", Algorithm::Rsa(Hash::Sha384)),
    ("SHA512WithRSA", Algorithm::Rsa(Hash::Sha512)),
    ("SHA256WithRSAPSS", Algorithm::RsaPss(Hash::Sha256)),
    ("SHA384WithRSAPSS", Algorithm::RsaPss(Hash::Sha384)),
    ("SHA512WithRSAPSS", Algorithm::RsaPss(Hash::Sha512)),
    ("ECDSAWithSHA256", Algorithm::Ecdsa(Hash::Sha256)),
    ("ECDSAWithSHA384", Algorithm::Ecdsa(Hash::Sha384)),
    ("ECDSAWithSHA512", Algorithm::Ecdsa(Hash::Sha512)),
    ("Ed25519", Algorithm::Ed25519),
    ("PureEd25519", Algorithm::Ed25519),
];
