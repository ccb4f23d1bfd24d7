//! Certificates and CRLs, which need no token.
//!
//! Paths below `issuer/` end their PEM with a line break. The older paths do not, and respond to a
//! raw request for something missing with 204. Both follow Vault.

use bytes::Bytes;
use conclave_mount::effects::SHOWS;
use conclave_mount::{Context, Endpoint, EngineError, Json, Raw, format_time, get};
use conclave_x509::{Certificate, Serial, colon_hex, pem};
use schemars::JsonSchema;
use serde::Serialize;

use super::conditional;
use crate::catalog::{Catalog, DEFAULT, Issuer};
use crate::crl::{self, Kind, SignedCrl};
use crate::error::{Result, gone, invalid};
use crate::store::{Stored, revocations};

pub(crate) fn routes() -> impl IntoIterator<Item = Endpoint> {
    [
        get("ca", "Read the default issuer as DER.", raw_issuer),
        get("ca/pem", "Read the default issuer as PEM.", raw_issuer),
        get("ca_chain", "Read the default issuer's chain as PEM.", raw_chain),
        get("crl", "Read the default issuer's CRL as DER.", raw_crl),
        get("crl/pem", "Read the default issuer's CRL as PEM.", raw_crl),
        get("crl/delta", "Read the default issuer's delta CRL as DER.", raw_crl),
        get("crl/delta/pem", "Read the default issuer's delta CRL as PEM.", raw_crl),
        get("cert/ca", "Read the default issuer.", default_issuer),
        get("cert/ca_chain", "Read the default issuer's chain.", default_chain),
        get("cert/crl", "Read the default issuer's CRL.", default_crl),
        get("cert/delta-crl", "Read the default issuer's delta CRL.", default_crl),
        get("cert/:serial", "Read a certificate and its revocation time.", certificate),
        get("cert/:serial/raw", "Read a certificate as DER.", raw_certificate),
        get("cert/:serial/raw/pem", "Read a certificate as PEM.", raw_certificate),
        get("issuer/:issuer_ref/json", "Read an issuer and its chain.", issuer),
        get("issuer/:issuer_ref/der", "Read an issuer as DER.", raw_issuer),
        get("issuer/:issuer_ref/pem", "Read an issuer as PEM.", raw_issuer),
        get("issuer/:issuer_ref/crl", "Read an issuer's CRL.", issuer_crl),
        get("issuer/:issuer_ref/crl/der", "Read an issuer's CRL as DER.", raw_crl),
        get("issuer/:issuer_ref/crl/pem", "Read an issuer's CRL as PEM.", raw_crl),
        get("issuer/:issuer_ref/crl/delta", "Read an issuer's delta CRL.", issuer_crl),
        get("issuer/:issuer_ref/crl/delta/der", "Read an issuer's delta CRL as DER.", raw_crl),
        get("issuer/:issuer_ref/crl/delta/pem", "Read an issuer's delta CRL as PEM.", raw_crl),
    ]
    .map(|endpoint| endpoint.does(SHOWS).public())
}

#[derive(Default, Serialize, JsonSchema)]
struct Fetched {
    /// The certificate, chain or CRL in PEM.
    certificate: String,
    /// In Unix seconds; 0 unless the certificate is revoked.
    revocation_time: u64,
    revocation_time_rfc3339: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    authority_key_id: Option<String>,
    /// The issuer of a revoked certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    issuer_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ca_chain: Option<String>,
}

impl Fetched {
    fn of(certificate: &Certificate) -> Self {
        let authority_key_id = certificate.authority_key_id().map(|id| colon_hex(&id));
        Self { certificate: certificate.to_pem(), authority_key_id, ..Self::default() }
    }
}

async fn certificate(mut cx: Context<'_>) -> Result<Json<Fetched>> {
    let stored = stored(&mut cx)?.ok_or_else(EngineError::not_found)?;
    let mut fetched = Fetched::of(&stored.certificate);
    if let Some(ms) = revocations::time_of(&mut cx, stored.authority, &stored.certificate.serial)? {
        let catalog = Catalog::load(&mut cx)?;
        let issuer = catalog.issuers.iter().find(|issuer| issuer.authority == stored.authority);
        fetched.issuer_id = issuer.map(|issuer| issuer.record.id.clone());
        (fetched.revocation_time, fetched.revocation_time_rfc3339) = (ms / 1000, format_time(ms));
    }
    Ok(Json(fetched))
}

async fn default_issuer(mut cx: Context<'_>) -> Result<Json<Fetched>> {
    Ok(Json(Fetched::of(&Catalog::load(&mut cx)?.issuer(DEFAULT)?.own.certificate)))
}

async fn default_chain(mut cx: Context<'_>) -> Result<Json<Fetched>> {
    let issuer = Catalog::load(&mut cx)?.issuer(DEFAULT)?;
    let (certificate, own) = (issuer.chain_pem(), Fetched::of(&issuer.own.certificate));
    Ok(Json(Fetched { ca_chain: Some(certificate.clone()), certificate, ..own }))
}

async fn default_crl(mut cx: Context<'_>) -> Result<Json<Fetched>> {
    cx.offload().await;
    Ok(Json(Fetched { certificate: crl_pem(&mut cx).await?, ..Fetched::default() }))
}

#[derive(Serialize, JsonSchema)]
struct PublicIssuer {
    issuer_id: String,
    issuer_name: String,
    certificate: String,
    ca_chain: Vec<String>,
}

async fn issuer(mut cx: Context<'_>) -> Result<Json<PublicIssuer>> {
    let issuer = Catalog::load(&mut cx)?.issuer(cx.param("issuer_ref")).map_err(gone)?;
    Ok(Json(PublicIssuer {
        issuer_id: issuer.record.id.clone(),
        issuer_name: issuer.record.settings.issuer_name.clone(),
        certificate: format!("{}\n", issuer.own.pem),
        ca_chain: issuer.chain.iter().map(|link| format!("{}\n", link.pem)).collect(),
    }))
}

#[derive(Serialize, JsonSchema)]
pub(super) struct CrlResponse {
    pub(super) crl: String,
}

async fn issuer_crl(mut cx: Context<'_>) -> Result<Json<CrlResponse>> {
    cx.offload().await;
    Ok(Json(CrlResponse { crl: crl_pem(&mut cx).await? + "\n" }))
}

async fn raw_certificate(mut cx: Context<'_>) -> Result<Raw> {
    if cx.param("serial") == "ca" {
        return raw_issuer(cx).await;
    }
    let der = stored(&mut cx)?.map(|stored| stored.certificate.der.into());
    Ok(CERTIFICATE.respond(&cx, der))
}

async fn raw_issuer(mut cx: Context<'_>) -> Result<Raw> {
    let der = optional_issuer(&mut cx)?.map(|issuer| issuer.record.der.clone().into());
    // Every change to the issuers rotates the CRLs.
    let changed_at = crl::State::load(&mut cx)?.rotated_at;
    conditional::respond(&cx, changed_at, || CERTIFICATE.respond(&cx, der))
}

async fn raw_chain(mut cx: Context<'_>) -> Result<Raw> {
    let chain = optional_issuer(&mut cx)?.map(|issuer| issuer.chain_pem());
    let Some(chain) = chain else { return Ok(Raw::empty(204)) };
    let changed_at = crl::State::load(&mut cx)?.rotated_at;
    conditional::respond(&cx, changed_at, || Raw::new(CERTIFICATE.der_type, chain))
}

async fn raw_crl(mut cx: Context<'_>) -> Result<Raw> {
    cx.offload().await;
    let Some(issuer) = optional_issuer(&mut cx)? else { return Ok(Raw::empty(204)) };
    let Some(crl) = requested_crl(&mut cx, &issuer).await? else {
        let is_named = !cx.param("issuer_ref").is_empty();
        return if is_named { Err(no_crl(&issuer)) } else { Ok(Raw::empty(204)) };
    };
    conditional::respond(&cx, crl.this_update, || CRL.respond(&cx, Some(crl.der)))
}

fn stored(cx: &mut Context<'_>) -> Result<Option<Stored>> {
    Serial::from_hex(cx.param("serial")).map_or(Ok(None), |serial| Stored::load(cx, &serial))
}

fn optional_issuer(cx: &mut Context<'_>) -> Result<Option<std::sync::Arc<Issuer>>> {
    let reference = cx.param("issuer_ref");
    let found = Catalog::load(cx)?.issuer(reference);
    if reference.is_empty() { Ok(found.ok()) } else { found.map(Some).map_err(gone) }
}

async fn crl_pem(cx: &mut Context<'_>) -> Result<String> {
    let (reference, catalog) = (cx.param("issuer_ref"), Catalog::load(cx)?);
    let missing = |error| if reference.is_empty() { error } else { gone(error) };
    let issuer = catalog.issuer(reference).map_err(missing)?;
    let crl = requested_crl(cx, &issuer).await?.ok_or_else(|| no_crl(&issuer))?;
    Ok(pem::encode(CRL.label, &crl.der))
}

async fn requested_crl(cx: &mut Context<'_>, issuer: &Issuer) -> Result<Option<SignedCrl>> {
    let path = cx.request.path.trim_end_matches("/pem").trim_end_matches("/der");
    let is_delta = path.ends_with("/delta") || path.ends_with("/delta-crl");
    crl::current(cx, issuer.authority, if is_delta { Kind::Delta } else { Kind::Full }).await
}

/// `vault pki health-check` skips an issuer only if the error has Vault's first words.
fn no_crl(issuer: &Issuer) -> EngineError {
    let (reason, id) = (conclave_mount::Reason::MissingCrl, &issuer.record.id);
    gone(invalid!("{reason} for issuer {id}: it lacks a key or the usage crl-signing"))
}

struct Media {
    label: &'static str,
    der_type: &'static str,
    pem_type: &'static str,
}

impl Media {
    fn respond(&self, cx: &Context<'_>, der: Option<Bytes>) -> Raw {
        let end = if cx.param("issuer_ref").is_empty() { "" } else { "\n" };
        match der {
            Some(der) if cx.request.path.ends_with("/pem") => {
                Raw::new(self.pem_type, pem::encode(self.label, &der) + end)
            }
            Some(der) => Raw::new(self.der_type, der),
            None => Raw::empty(204),
        }
    }
}

const CERTIFICATE: Media = Media {
    label: "CERTIFICATE",
    der_type: "application/pkix-cert",
    pem_type: "application/pem-certificate-chain",
};
const CRL: Media = Media {
    label: "X509 CRL",
    der_type: "application/pkix-crl",
    pem_type: "application/x-pem-file",
};
