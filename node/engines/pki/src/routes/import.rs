//! Importing CA certificates and their keys.

use std::collections::BTreeMap;

use conclave_mount::{Context, Endpoint, Json, post};
use conclave_x509::{Certificate, PrivateKey, pem};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use zeroize::ZeroizeOnDrop;

use crate::catalog::{Catalog, IssuerSettings, chain};
use crate::error::{Cause, Result, ensure};
use crate::fields::make_id;

pub(crate) fn routes() -> impl IntoIterator<Item = Endpoint> {
    [
        post("config/ca", "Import CA certificates and private keys.", with_keys),
        post("issuers/import/bundle", "Import CA certificates and private keys.", with_keys),
        post("issuers/import/cert", "Import CA certificates.", without_keys),
        post("intermediate/set-signed", "Import a signed intermediate and its chain.", set_signed),
    ]
}

#[derive(Deserialize, JsonSchema, ZeroizeOnDrop)]
struct BundleRequest {
    /// PEM blocks in any order.
    pem_bundle: String,
}

#[derive(Deserialize, JsonSchema)]
struct SignedRequest {
    /// The certificate in PEM, optionally with its chain.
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

async fn with_keys(mut cx: Context<'_>, body: BundleRequest) -> Result<Json<Imported>> {
    cx.offload().await;
    Bundle::parse(&body.pem_bundle, "pem_bundle")?.import(&mut cx)
}

async fn without_keys(mut cx: Context<'_>, body: BundleRequest) -> Result<Json<Imported>> {
    cx.offload().await;
    Bundle::parse(&body.pem_bundle, "pem_bundle")?.forbid_keys()?.import(&mut cx)
}

async fn set_signed(mut cx: Context<'_>, body: SignedRequest) -> Result<Json<Imported>> {
    cx.offload().await;
    Bundle::parse(&body.certificate, "certificate")?.forbid_keys()?.import(&mut cx)
}

#[derive(Default)]
pub(super) struct Bundle {
    pub(super) keys: Vec<PrivateKey>,
    certificates: Vec<Certificate>,
}

impl Bundle {
    pub(super) fn parse(text: &str, field: &str) -> Result<Self> {
        let mut bundle = Self::default();
        for block in pem::blocks(text).field(field)? {
            if block.label.ends_with("PRIVATE KEY") {
                bundle.keys.push(PrivateKey::from_der(&block.der).field(field)?);
            } else if block.label.ends_with("CERTIFICATE") {
                bundle.certificates.push(Certificate::from_der(&block.der).field(field)?);
            }
        }
        let is_empty = bundle.keys.is_empty() && bundle.certificates.is_empty();
        ensure!(!is_empty, "{field} holds no PEM certificate or private key");
        Ok(bundle)
    }

    fn forbid_keys(self) -> Result<Self> {
        ensure!(self.keys.is_empty(), "this path takes no private keys; use issuers/import/bundle");
        Ok(self)
    }

    fn import(self, cx: &mut Context<'_>) -> Result<Json<Imported>> {
        let (mut catalog, mut report) = (Catalog::edit(cx)?, Imported::default());
        for key in &self.keys {
            let exists = catalog.key_for(key.public_key()).is_some();
            let ids = if exists { &mut report.existing_keys } else { &mut report.imported_keys };
            ids.get_or_insert_default().push(catalog.add_key(cx, key, "")?.id);
        }
        for certificate in &self.certificates {
            ensure!(certificate.is_ca(), "certificate {} is not a CA", certificate.serial);
            let existing = catalog.issuers.iter().find(|issuer| issuer.der == certificate.der);
            let (id, ids) = match existing {
                Some(issuer) => (issuer.id.clone(), &mut report.existing_issuers),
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
        if report.imported_issuers.is_some() {
            chain::link_new_issuers(&mut catalog)?;
        }
        Catalog::save(cx, &catalog)?;
        Ok(Json(report))
    }
}
