//! Importing CA certificates and their keys.

use std::collections::{BTreeMap, BTreeSet};

use conclave_mount::effects::CHANGES;
use conclave_mount::{Context, Endpoint, Hint, Reply, post};
use conclave_x509::{Algorithm, Certificate, Hash, PrivateKey, pem};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use zeroize::ZeroizeOnDrop;

use crate::catalog::{CaKey, Catalog, Issuer, IssuerSettings, Link, chain};
use crate::error::{Cause, Result, ensure};
use crate::fields::{enumerate, make_id, now, rfc3339};

pub(crate) fn routes() -> impl IntoIterator<Item = Endpoint> {
    [
        post("config/ca", "Import CA certificates and private keys.", with_keys),
        post("issuers/import/bundle", "Import CA certificates and private keys.", with_keys),
        post("issuers/import/cert", "Import CA certificates.", without_keys),
        post("intermediate/set-signed", "Import a signed intermediate and its chain.", set_signed),
    ]
    .map(|endpoint| endpoint.does(CHANGES.secret(&["pem_bundle", "certificate"])))
}

#[derive(Deserialize, JsonSchema, ZeroizeOnDrop)]
struct BundleRequest {
    /// PEM blocks in any order.
    #[schemars(transform = Hint::Secret, transform = Hint::Pem)]
    pem_bundle: String,
}

#[derive(Deserialize, JsonSchema)]
struct SignedRequest {
    /// The certificate in PEM, optionally with its chain.
    #[schemars(transform = Hint::Pem)]
    certificate: String,
}

#[derive(Default, Serialize, JsonSchema)]
struct Imported {
    imported_issuers: Option<Vec<String>>,
    imported_keys: Option<Vec<String>>,
    existing_issuers: Option<Vec<String>>,
    existing_keys: Option<Vec<String>>,
    /// The key ID of each issuer; empty if the mount lacks its key.
    mapping: BTreeMap<String, String>,
}

async fn with_keys(mut cx: Context<'_>, body: BundleRequest) -> Result<Reply<Imported>> {
    cx.offload().await;
    Bundle::parse(&body.pem_bundle, "pem_bundle")?.import(&mut cx)
}

async fn without_keys(mut cx: Context<'_>, body: BundleRequest) -> Result<Reply<Imported>> {
    cx.offload().await;
    Bundle::parse(&body.pem_bundle, "pem_bundle")?.forbid_keys()?.import(&mut cx)
}

async fn set_signed(mut cx: Context<'_>, body: SignedRequest) -> Result<Reply<Imported>> {
    cx.offload().await;
    let bundle = Bundle::parse(&body.certificate, "certificate")?.forbid_keys()?;
    Bundle { expects_key: true, ..bundle }.import(&mut cx)
}

#[derive(Default)]
pub(super) struct Bundle {
    pub(super) keys: Vec<CaKey>,
    certificates: Vec<Certificate>,
    /// The labels of all other blocks.
    ignored: Vec<String>,
    /// Whether one of the certificates is meant to issue.
    expects_key: bool,
}

impl Bundle {
    pub(super) fn parse(text: &str, field: &str) -> Result<Self> {
        let mut bundle = Self::default();
        for block in pem::blocks(text).field(field)? {
            if block.label.ends_with("PRIVATE KEY") {
                bundle
                    .keys
                    .push(CaKey::Software(PrivateKey::from_der(&block.der).field(field)?.into()));
            } else if block.label.ends_with("CERTIFICATE") {
                bundle.certificates.push(Certificate::from_der(&block.der).field(field)?);
            } else if block.label != "EC PARAMETERS" {
                bundle.ignored.push(block.label);
            }
        }
        bundle.expects_key = !bundle.keys.is_empty() && !bundle.certificates.is_empty();
        let is_empty = bundle.keys.is_empty() && bundle.certificates.is_empty();
        ensure!(!is_empty, "{field} holds no PEM certificate or private key");
        Ok(bundle)
    }

    fn forbid_keys(self) -> Result<Self> {
        ensure!(self.keys.is_empty(), "this path takes no private keys; use issuers/import/bundle");
        Ok(self)
    }

    fn import(self, cx: &mut Context<'_>) -> Result<Reply<Imported>> {
        let (mut catalog, mut report) = (Catalog::edit(cx)?, Imported::default());
        for key in &self.keys {
            let exists = catalog.key_for(key.public_key()).is_some();
            let ids = if exists { &mut report.existing_keys } else { &mut report.imported_keys };
            ids.get_or_insert_default().push(catalog.add_key(cx, key, "")?.id);
        }
        for certificate in &self.certificates {
            ensure!(certificate.is_ca(), "certificate {} is not a CA", certificate.serial);
            let existing = catalog.issuers.iter_mut().find(|issuer| issuer.der == certificate.der);
            let (id, ids) = match existing {
                Some(issuer) => {
                    // An older version may have failed to find its parent.
                    issuer.origin.take_if(|origin| origin.is_orphan());
                    (issuer.id.clone(), &mut report.existing_issuers)
                }
                None => {
                    let id = make_id(cx);
                    catalog.add_issuer(&id, certificate, IssuerSettings::initial());
                    (id, &mut report.imported_issuers)
                }
            };
            ids.get_or_insert_default().push(id.clone());
            let key_id = catalog.key_for(&certificate.public_key).map(|key| key.id.clone());
            report.mapping.insert(id, key_id.unwrap_or_default());
        }
        // Before the signature checks, which a larger catalog would multiply.
        Catalog::check_size(&catalog)?;
        if catalog.issuers.iter().any(|issuer| issuer.origin.is_none()) {
            chain::link_new_issuers(&mut catalog)?;
        }
        Catalog::save(cx, &catalog)?;

        let mut warnings = self.warnings(&*Catalog::load(cx)?, now(cx));
        if self.expects_key && report.mapping.values().all(String::is_empty) {
            warnings.push("no key of this mount fits a certificate, so none can issue".into());
        }
        Ok(Reply::new(&report)?.with_warnings(warnings))
    }

    /// What is wrong with the issuers whose chain or key is in the bundle.
    fn warnings(&self, catalog: &Catalog, now: u64) -> Vec<String> {
        let certificates = self.certificates.iter().map(|certificate| &certificate.public_key);
        let keys = certificates.chain(self.keys.iter().map(CaKey::public_key));
        let keys = BTreeSet::from_iter(keys.map(|key| key.as_bytes()));
        let is_sent = |link: &Link| keys.contains(link.certificate.public_key.as_bytes());
        let affected =
            catalog.issuers.iter().filter(|one| one.chain.iter().any(|one| is_sent(one)));

        let mut warnings = BTreeSet::new();
        warnings.extend(affected.clone().filter_map(|issuer| doubtful_parent(issuer, catalog)));
        for issuer in affected.filter(|issuer| !issuer.key_id.is_empty()).take(EXAMINED_MAX) {
            warnings.extend(issuer.path_warnings());
            warnings.extend(issuer.chain.iter().filter_map(|link| flaw(link, now)));
        }
        let ignored = enumerate(self.ignored.clone());
        let ignored = ignored.map(|labels| format!("ignored PEM blocks of other kinds: {labels}"));
        ignored.into_iter().chain(warnings).take(WARNINGS_MAX).collect()
    }
}

fn doubtful_parent(issuer: &Issuer, catalog: &Catalog) -> Option<String> {
    let own @ Certificate { subject, issuer: parent, .. } = &issuer.own.certificate;
    let is_named = |link: &Link| link.certificate.subject == *parent;
    match issuer.chain.iter().skip(1).find(|link| link.certificate.subject.matches(parent)) {
        _ if issuer.own.is_root || !issuer.record.settings.manual_chain.is_empty() => None,
        Some(link) => own.check_signature(&link.certificate).is_none().then(|| {
            format!(
                "{parent} is in the chain of {subject} because of its name; its key or signature \
                 algorithm is not supported, so the signature was not verified"
            )
        }),
        None => catalog.issuers.iter().any(|other| is_named(&other.own)).then(|| {
            format!("the chain of {subject} lacks {parent}: no issuer of that name signed it")
        }),
    }
}

/// Why verifiers may reject a chain with this certificate.
fn flaw(link: &Link, now: u64) -> Option<String> {
    let Certificate { serial, subject, not_before, not_after, .. } = &link.certificate;
    let flaw = match link.certificate.algorithm() {
        _ if *not_after < now => format!("expired at {}", rfc3339(*not_after)),
        _ if *not_before > now => format!("is not valid before {}", rfc3339(*not_before)),
        _ if subject.as_bytes().is_empty() => "has no subject".into(),
        Some(Algorithm::Rsa(Hash::Sha1) | Algorithm::Ecdsa(Hash::Sha1)) if !link.is_root => {
            "is signed with SHA-1, which verifiers reject".into()
        }
        _ => return None,
    };
    Some(format!("certificate {serial} ({subject}) {flaw}"))
}

/// The most issuers with a key whose chains one import checks.
const EXAMINED_MAX: usize = 20;
const WARNINGS_MAX: usize = 100;
