//! Finalizing an order, and downloading and revoking its certificate.
//!
//! A CSR contributes only its key and the choice of common name. The names come from the order.

use std::collections::BTreeSet;

use conclave_mount::{Context, Raw};
use conclave_x509::{Certificate, CertificateRequest, extension, oid};
use serde::Deserialize;

use super::directory::Directory;
use super::problem::{Kind, Outcome};
use super::records::{Order, Status};
use super::request::{Call, serve_signed};
use super::{jws, order};
use crate::error::{Cause, Result};
use crate::fields::now;
use crate::issuance::{Draft, Lifetime, Overrun};
use crate::routes::revoke::unless_expired;
use crate::store::{Stored, revocations};

#[derive(Deserialize)]
struct FinalizeRequest {
    csr: String,
}

pub(super) async fn finalize(cx: Context<'_>) -> Result<Raw> {
    serve_signed(cx, |cx, call| Box::pin(issue(cx, call))).await
}

async fn issue(cx: &mut Context<'_>, call: &Call<'_>) -> Outcome<Raw> {
    let Directory { config, role, role_name, ca, .. } = call.directory;
    let mut order = order::load(cx, call)?;
    Kind::OrderNotReady.unless(order.status(cx)? == Status::Ready, "the order is not ready")?;
    let der = jws::decode(&call.body::<FinalizeRequest>()?.csr)?;
    let csr = CertificateRequest::from_der(&der).map_err(|error| Kind::BadCsr.because(error))?;
    check_csr(&csr, call, &order)?;

    let mut names = order::allowed_names(cx, call, &order)?;
    names.common_name = csr.subject.common_name().to_ascii_lowercase();
    if names.common_name.is_empty() && role.require_cn {
        names.common_name.clone_from(&order.identifiers[0].value);
    }
    let mut draft = Draft::new(cx, role, &names, &Lifetime::default())?;
    draft.not_after = draft.not_after.min(now(cx) + config.max_ttl);
    draft.limit_to(ca, Overrun::Truncate)?;
    if !config.allow_role_ext_key_usage || role_name.is_empty() {
        draft.set(extension::extended_key_usage(vec![oid::SERVER_AUTH]).internal()?);
    }
    draft.place_below(ca)?;
    let (certificate, _) = ca.key.for_anonymous(draft.sign_placed(cx, &csr.public_key, ca)).await?;

    order.chain = format!("{}\n{}\n", certificate.to_pem(), ca.issuer.chain_pem());
    (order.serial_number, order.not_after) =
        (certificate.serial.to_string(), certificate.not_after);
    order.save(cx)?;
    let (role, account) = (role_name.clone(), order.account.clone());
    Stored { certificate, authority: ca.issuer.authority, role, account }.save(cx)?;
    order::view(cx, call, &order)
}

fn check_csr(csr: &CertificateRequest, call: &Call<'_>, order: &Order) -> Outcome<()> {
    let alt = &csr.alt_names;
    let names = csr.subject.values(oid::COMMON_NAME).into_iter().chain(alt.dns.clone());
    let names = names.map(|name| name.to_ascii_lowercase());
    let requested: BTreeSet<_> = names.chain(alt.ips.iter().map(ToString::to_string)).collect();
    let ordered: BTreeSet<_> = order.identifiers.iter().map(|one| one.value.clone()).collect();
    let matches = requested == ordered && alt.count() == alt.dns.len() + alt.ips.len();
    Kind::BadCsr.unless(matches, "the CSR must have exactly the order's names")?;
    Kind::BadCsr.unless(!csr.is_ca, "the CSR requests a CA certificate")?;
    Kind::BadCsr
        .unless(csr.public_key != jws::public_key(&call.key)?, "the CSR has the account's key")?;
    call.directory.role.check_key(csr.key_type).map_err(|error| Kind::BadCsr.wrap(error))
}

pub(super) fn download(cx: &mut Context<'_>, call: &Call<'_>) -> Outcome<Raw> {
    let chain = order::load(cx, call)?.chain;
    Kind::OrderNotReady.unless(!chain.is_empty(), "the order has no certificate")?;
    Ok(Raw::new("application/pem-certificate-chain", chain))
}

#[derive(Deserialize)]
struct RevokeRequest {
    certificate: String,
    reason: Option<i64>,
}

pub(super) fn revoke(cx: &mut Context<'_>, call: &Call<'_>) -> Outcome<Raw> {
    let body: RevokeRequest = call.body()?;
    let is_unspecified = body.reason.unwrap_or(0) == 0;
    Kind::BadRevocationReason.unless(is_unspecified, "only the reason 0 is supported")?;
    let sent = Certificate::from_der(&jws::decode(&body.certificate)?).field("certificate")?;
    let stored = Stored::load(cx, &sent.serial)?.filter(|stored| stored.certificate == sent);
    let stored = stored.ok_or_else(|| Kind::Malformed.because("unknown certificate"))?;
    let is_owner = match call.account() {
        Ok(account) => account.id == stored.account,
        Err(_) => jws::public_key(&call.key)? == sent.public_key,
    };
    Kind::Unauthorized.unless(is_owner, "sign with the certificate's account or its key")?;
    let is_new = revocations::time_of(cx, stored.authority, &sent.serial)?.is_none();
    Kind::AlreadyRevoked.unless(is_new, "the certificate is already revoked")?;
    Kind::Malformed
        .unless(unless_expired(cx, &stored)?.is_some(), "the certificate has expired")?;
    Ok(Raw::empty(200))
}
