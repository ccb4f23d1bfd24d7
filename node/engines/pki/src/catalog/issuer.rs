//! A parsed issuer, its chain and its key.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use conclave_mount::Context;
use conclave_x509::internal::{Signatory, Unsigned};
use conclave_x509::{Algorithm, Certificate, Extension, Hash, extension};

use super::chain::{CHAIN_MAX, Hierarchy, Member, ancestry, sole_path};
use super::path::Defect;
use super::{CaKey, Catalog, CatalogRecord, IssuerRecord};
use crate::error::{Cause, Result, ensure};

/// A hash of a CA's subject and key. Reissued and cross-signed certificates of one CA share it, and
/// so share their revocations, even after an issuer is deleted and imported again.
pub(crate) type Authority = u64;

pub(crate) fn authority_of(ca: &Certificate) -> Authority {
    let hash = Hash::Sha256.digest(&[ca.subject.as_bytes(), ca.public_key.as_bytes()].concat());
    u64::from_be_bytes(*hash.first_chunk().expect("SHA-256 has 32 bytes"))
}

pub(crate) struct Issuer {
    pub(crate) record: IssuerRecord,
    pub(crate) own: Arc<Link>,
    /// Starts with `own`.
    pub(crate) chain: Vec<Arc<Link>>,
    pub(crate) authority: Authority,
    /// Empty if the mount lacks the key.
    pub(crate) key_id: String,
    pub(crate) subject_key_id: Vec<u8>,
    /// The URL extensions for its certificates, or why their templates cannot be expanded.
    pub(crate) urls: Result<Vec<Extension>>,
    pub(super) path: Vec<Arc<Link>>,
    pub(super) defects: OnceLock<Vec<Defect>>,
}

impl Issuer {
    pub(crate) fn chain_pem(&self) -> String {
        self.chain.iter().map(|link| &*link.pem).collect::<Vec<_>>().join("\n")
    }
}

/// One certificate of a chain.
pub(crate) struct Link {
    pub(crate) certificate: Certificate,
    pub(crate) pem: String,
    pub(crate) is_root: bool,
}

/// An issuer with its key.
pub(crate) struct Ca {
    pub(crate) issuer: Arc<Issuer>,
    pub(crate) key: Arc<CaKey>,
}

impl Ca {
    pub(crate) fn load(cx: &mut Context<'_>, reference: &str, usage: &str) -> Result<Self> {
        let issuer = Catalog::load(cx)?.issuer(reference)?;
        let id = &issuer.record.id;
        ensure!(issuer.record.settings.allows(usage), "issuer {id} lacks the usage {usage}");
        Self::of(cx, issuer)
    }

    pub(crate) fn of(cx: &mut Context<'_>, issuer: Arc<Issuer>) -> Result<Self> {
        ensure!(!issuer.key_id.is_empty(), "issuer {} has no private key", issuer.record.id);
        Ok(Self { key: CaKey::load(cx, &issuer.key_id)?, issuer })
    }

    pub(crate) fn certificate(&self) -> &Certificate {
        &self.issuer.own.certificate
    }

    /// Signs what `encode` returns, with `algorithm` unless a device allows only another.
    pub(crate) async fn sign<T>(
        &self,
        cx: &mut Context<'_>,
        algorithm: Algorithm,
        encode: impl FnOnce(&Signatory<'_>) -> Result<Unsigned<T>>,
    ) -> Result<T> {
        let key = self.key.open(cx)?;
        key.complete(encode(&key.signatory(&self.certificate().subject, algorithm))?).await
    }

    /// The algorithm for CRLs and OCSP responses.
    pub(crate) fn revocation_algorithm(&self) -> Algorithm {
        let configured = self.issuer.record.settings.revocation_algorithm();
        configured.unwrap_or(self.key.key_type().algorithm())
    }

    /// Whether its key is on a device that it cannot use, or that failed this node's last call.
    pub(crate) fn is_unavailable(&self, cx: &mut Context<'_>) -> bool {
        !self.key.open(cx).is_ok_and(|key| key.as_managed().is_none_or(|key| !key.is_unavailable()))
    }

    pub(crate) fn authority_key_id(&self) -> Result<Extension> {
        extension::authority_key_id(&self.issuer.subject_key_id).internal()
    }
}

pub(super) fn parse_all(catalog: &CatalogRecord) -> Result<Vec<Arc<Issuer>>> {
    let hierarchy = Hierarchy::read(catalog)?;
    let parents = hierarchy.parents();
    let links = hierarchy.members.into_iter().map(|Member { certificate, origin, .. }| {
        Arc::new(Link { pem: certificate.to_pem(), is_root: origin.is_root, certificate })
    });
    let links = Vec::from_iter(links);
    let position = |id: &String| catalog.issuers.iter().position(|issuer| issuer.id == *id);
    let issuers = catalog.issuers.iter().enumerate().map(|(index, record)| {
        let mut listed = BTreeSet::new();
        let chain = match record.settings.manual_chain.as_slice() {
            [] => ancestry(index, &parents, CHAIN_MAX),
            manual => {
                let distinct = manual.iter().filter(|id| listed.insert(*id));
                distinct.take(CHAIN_MAX).filter_map(position).collect()
            }
        };
        let (certificate, own_urls) = (&links[index].certificate, record.settings.urls());
        let urls = if own_urls.is_empty() { &catalog.urls } else { &own_urls };
        let public_key = &certificate.public_key;
        Arc::new(Issuer {
            record: record.clone(),
            own: links[index].clone(),
            chain: chain.into_iter().map(|index| links[index].clone()).collect(),
            authority: authority_of(certificate),
            key_id: catalog.key_for(public_key).map(|key| key.id.clone()).unwrap_or_default(),
            subject_key_id: certificate.subject_key_id().unwrap_or_else(|| public_key.id()),
            urls: urls.extensions(&record.id, &catalog.cluster),
            path: sole_path(index, &parents).iter().map(|index| links[*index].clone()).collect(),
            defects: OnceLock::new(),
        })
    });
    Ok(issuers.collect())
}
