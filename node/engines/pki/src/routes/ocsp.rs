//! The OCSP responder. It reads the revocations themselves, so it never lags behind one.

use conclave_mount::effects::SHOWS;
use conclave_mount::{Context, Endpoint, ErrorCode, Raw, get, post};
use conclave_x509::ocsp::{self, Answer, CertId, Status};

use crate::catalog::{Ca, Catalog, DEFAULT, OCSP_SIGNING};
use crate::crl;
use crate::error::{Cause, Result};
use crate::fields::{TIME_MAX, now, seconds};
use crate::store::revocations;

pub(crate) fn routes() -> impl IntoIterator<Item = Endpoint> {
    [
        post("ocsp", "Answer a DER OCSP request.", from_body).does(SHOWS).read_only().public(),
        get("ocsp/*request", "Answer a base64 OCSP request.", from_path).does(SHOWS).public(),
    ]
}

async fn from_body(mut cx: Context<'_>) -> Result<Raw> {
    let request = cx.request.raw_body();
    respond(&mut cx, &request).await
}

async fn from_path(mut cx: Context<'_>) -> Result<Raw> {
    let request = cx.base64_param("request").unwrap_or_default();
    respond(&mut cx, &request).await
}

async fn respond(cx: &mut Context<'_>, request: &[u8]) -> Result<Raw> {
    let Ok(request) = ocsp::parse_request(request) else {
        return Ok(Raw::new(CONTENT_TYPE, ocsp::MALFORMED).with_status(400));
    };
    let (catalog, config) = (Catalog::load(cx)?, crl::State::load(cx)?.config);
    let issuer_of =
        |id: &CertId| catalog.issuers.iter().find(|one| id.has_issuer(&one.own.certificate));
    let issuer = request.ids.iter().find_map(issuer_of).cloned();
    let issuer = issuer.or_else(|| catalog.issuer(DEFAULT).ok()).filter(|_| !config.ocsp_disable);
    let Some(signer) = issuer.and_then(|one| catalog.signer_for(one.authority, OCSP_SIGNING))
    else {
        return Ok(Raw::new(CONTENT_TYPE, ocsp::UNAUTHORIZED).with_status(401));
    };
    let ca = Ca::of(cx, signer)?;
    let (this_update, expiry) = (now(cx), seconds(&config.ocsp_expiry, "ocsp_expiry")?);
    let next_update = (expiry > 0).then_some((this_update + expiry).min(TIME_MAX));
    let mut answers = Vec::new();
    for id in request.ids {
        let status = match revocations::time_of(cx, ca.issuer.authority, &id.serial())? {
            _ if !id.has_issuer(ca.certificate()) => Status::Unknown,
            Some(ms) => Status::Revoked(ms / 1000),
            // Also for a serial number that is not stored, because of `no_store`.
            None => Status::Good,
        };
        answers.push((id, Answer { status, this_update, next_update }));
    }
    let signing = ca.sign(cx, ca.revocation_algorithm(), |signer| {
        signer.ocsp_response(&answers, request.nonce).internal()
    });
    match ca.key.for_anonymous(signing).await {
        Err(error) if error.code == ErrorCode::Unavailable => Ok(Raw::new(CONTENT_TYPE, TRY_LATER)),
        response => Ok(Raw::new(CONTENT_TYPE, response?)),
    }
}

/// The unsigned response `tryLater` (RFC 6960, section 2.3). Clients read it only with status 200.
const TRY_LATER: &[u8] = &[0x30, 0x03, 0x0a, 0x01, 0x03];
const CONTENT_TYPE: &str = "application/ocsp-response";
