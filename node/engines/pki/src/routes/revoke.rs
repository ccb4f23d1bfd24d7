//! Revoking certificates and rotating CRLs.

use conclave_mount::effects::{CHANGES, DELETES, SHOWS};
use conclave_mount::{
    Context, Credential, Endpoint, Hint, Json, Lease, Response, format_time, get, post,
};
use conclave_x509::{Certificate, PrivateKey, Serial, pem};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use zeroize::Zeroizing;

use crate::catalog::Catalog;
use crate::crl::{self, published};
use crate::error::{Cause, Result, ensure, invalid};
use crate::fields::{erasure_time, given, rfc3339, warning};
use crate::store::{Stored, revocations};

pub(crate) fn routes() -> impl IntoIterator<Item = Endpoint> {
    [
        post("revoke", "Revoke a certificate.", revoke).does(DELETES).removes().concurrent(),
        post("revoke-with-key", "Revoke a certificate with its private key.", with_key)
            .does(DELETES.on("revoke").secret(&["private_key"]))
            .removes()
            .concurrent(),
        get("crl/rotate", "Reissue all CRLs.", rotate).does(CHANGES).removes().writes(),
        get("crl/status", "Show when the stored CRLs of managed keys expire.", status).does(SHOWS),
        get("crl/rotate-delta", "Do nothing: delta CRLs are always current.", rotated).does(SHOWS),
    ]
}

#[derive(Deserialize, JsonSchema)]
struct Target {
    /// The serial number of a stored certificate, in hexadecimal.
    serial_number: Option<String>,
    /// Instead, a certificate in PEM that one of the mount's issuers signed.
    #[schemars(transform = Hint::Pem)]
    certificate: Option<String>,
}

impl Target {
    fn find(&self, cx: &mut Context<'_>) -> Result<Stored> {
        match (given(&self.serial_number), given(&self.certificate)) {
            (Some(text), None) => {
                let serial =
                    Serial::from_hex(text).ok_or("not hexadecimal").field("serial_number")?;
                let missing = || invalid!("certificate with serial {serial} not found.");
                Stored::load(cx, &serial)?.ok_or_else(missing)
            }
            (None, Some(text)) => {
                let certificate = Certificate::from_pem(text).field("certificate")?;
                let authority = Catalog::load(cx)?.parent_of(&certificate).map(|ca| ca.authority);
                let foreign = || invalid!("no issuer of this mount signed the certificate");
                Ok(Stored::new(certificate, authority.ok_or_else(foreign)?))
            }
            _ => Err(invalid!("specify either serial_number or certificate")),
        }
    }
}

async fn revoke(mut cx: Context<'_>, body: Target) -> Result<Response> {
    let target = body.find(&mut cx)?;
    respond(&mut cx, &body, &target)
}

#[derive(Deserialize, JsonSchema)]
struct WithKeyRequest {
    /// The certificate's private key in PEM.
    #[schemars(transform = Hint::Secret, transform = Hint::Pem)]
    private_key: String,
    #[serde(flatten)]
    target: Target,
}

async fn with_key(mut cx: Context<'_>, body: WithKeyRequest) -> Result<Response> {
    let key = PrivateKey::from_pem(&Zeroizing::new(body.private_key)).field("private_key")?;
    let target = body.target.find(&mut cx)?;
    let matches = *key.public_key() == target.certificate.public_key;
    ensure!(matches, "private_key does not match the certificate");
    respond(&mut cx, &body.target, &target)
}

fn respond(cx: &mut Context<'_>, body: &Target, target: &Stored) -> Result<Response> {
    let Some(ms) = unless_expired(cx, target)? else {
        return Ok(warning("the certificate has already expired, so no CRL will list it"));
    };
    let mut response = Response::json(&json!({
        "state": "revoked",
        "revocation_time": ms / 1000,
        "revocation_time_rfc3339": format_time(ms),
    }))?;
    let unused = |text| pem::unused("certificate", text, "CERTIFICATE", 1);
    response.warnings.extend(given(&body.certificate).and_then(unused));
    response.warnings.extend(crl::excess_after(cx, &target.certificate.serial)?);
    response.warnings.extend(published::outage_warning(cx)?);
    Ok(response)
}

/// Revokes a certificate that is not one of the mount's issuers, and returns the time in milliseconds.
pub(crate) fn unless_expired(cx: &mut Context<'_>, target: &Stored) -> Result<Option<u64>> {
    let Stored { certificate, authority, .. } = target;
    // Not by encoding: anyone can turn an ECDSA signature into a second valid one.
    for issuer in &Catalog::load(cx)?.issuers {
        let (own, id) = (&issuer.own.certificate, &issuer.record.id);
        let is_same = own.serial == certificate.serial && own.issuer == certificate.issuer;
        ensure!(!is_same, "the certificate is an issuer; use issuer/{id}/revoke");
    }
    if certificate.not_after < erasure_time(cx)? {
        return revocations::time_of(cx, *authority, &certificate.serial);
    }
    revocations::revoke(cx, certificate, *authority).map(Some)
}

pub(crate) async fn lease(mut cx: Context<'_>, lease: &Lease) -> Result<()> {
    let Some(stored) = Stored::load(&mut cx, &Serial::new(&lease.private))? else { return Ok(()) };
    // A lease that expires together with its certificate must not grow the CRL.
    if stored.certificate.not_after > erasure_time(&mut cx)? + LEASE_SKEW_SECONDS {
        revocations::revoke(&mut cx, &stored.certificate, stored.authority)?;
    }
    Ok(())
}

pub(crate) fn serial_of(lease: &Lease) -> Credential {
    Credential::named(Serial::new(&lease.private).to_string())
}

async fn rotate(mut cx: Context<'_>) -> Result<Response> {
    published::probe(&mut cx).await?;
    crl::rotate(&mut cx)?;
    let warnings = Vec::from_iter(published::outage_warning(&mut cx)?);
    let response = Response::json(&json!({"success": warnings.is_empty()}))?;
    Ok(Response { warnings, ..response })
}

async fn rotated(_: Context<'_>) -> Result<Response> {
    Response::json(&json!({"success": true}))
}

#[derive(Serialize, JsonSchema)]
struct Status {
    /// One entry for each CRL that a managed key signs.
    crls: Vec<StoredCrl>,
    /// Why the last attempt to sign and store a CRL failed; empty if it succeeded.
    error: String,
}

#[derive(Serialize, JsonSchema)]
struct StoredCrl {
    issuer_id: String,
    issuer_name: String,
    managed_key_name: String,
    is_delta: bool,
    /// When the stored CRL expires, in Unix seconds; 0 if none is stored.
    next_update: u64,
    /// The same in RFC 3339; empty if none is stored.
    next_update_rfc3339: String,
    /// False if the responding node cannot use the key.
    is_key_available: bool,
}

fn status(mut cx: Context<'_>) -> Result<Json<Status>> {
    let crls = published::wanted(&mut cx)?.into_iter().map(|crl| StoredCrl {
        issuer_id: crl.ca.issuer.record.id.clone(),
        issuer_name: crl.ca.issuer.record.settings.issuer_name.clone(),
        managed_key_name: crl.ca.key.binding().map(|key| key.name.clone()).unwrap_or_default(),
        is_delta: crl.kind() == crl::Kind::Delta,
        next_update: crl.next_update().unwrap_or(0),
        next_update_rfc3339: crl.next_update().map(rfc3339).unwrap_or_default(),
        is_key_available: !crl.is_unavailable,
    });
    let error =
        cx.job_failure(published::JOB)?.map(|failure| failure.last_error).unwrap_or_default();
    Ok(Json(Status { crls: crls.collect(), error }))
}

const LEASE_SKEW_SECONDS: u64 = 2;
