//! Decides whether a role's certificates vouch for a client's.

use std::time::Duration;

use conclave_x509::{Certificate, Oid, extension, oid};
use rustls_pki_types::{CertificateDer, UnixTime};
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use crate::budget::Budget;

const ANY_PURPOSE: Oid = Oid::new_unwrap("2.5.29.37.0");

/// Returns the verified chain, from `leaf` to a certificate in `trusted`.
///
/// If `trusted` holds a certificate that is not a CA, it trusts only exact copies. The CAs beside it
/// are then just its chain, as in a `fullchain.pem`.
pub(crate) fn verify<'a>(
    leaf: &'a Certificate,
    intermediates: &'a [Certificate],
    trusted: &'a [Certificate],
    now: u64,
    budget: &mut Budget,
) -> Option<Vec<&'a Certificate>> {
    if trusted.iter().any(|pinned| pinned.der == leaf.der) {
        let issuer = trusted.iter().chain(intermediates).find(|ca| signed(ca, leaf, budget));
        return Some([leaf].into_iter().chain(issuer).collect());
    }
    if !trusted.iter().all(Certificate::is_ca) {
        return None;
    }
    let is_named = |ca: &Certificate| {
        [leaf].into_iter().chain(intermediates).any(|presented| presented.issuer == ca.subject)
    };
    let anchors =
        trusted.iter().filter(|ca| is_named(ca) && is_current(ca, now) && may_certify_clients(ca));
    let mut anchors = anchors.take_while(|_| budget.attempt());
    let mut chain = anchors.find_map(|anchor| path(leaf, intermediates, anchor, now))?;
    // The role's other CAs that are above the anchor, so that a CRL can revoke them too.
    while let Some(parent) = trusted
        .iter()
        .find(|ca| !chain.contains(ca) && chain.last().is_some_and(|top| signed(ca, top, budget)))
    {
        chain.push(parent);
    }
    Some(chain)
}

fn signed(ca: &Certificate, certificate: &Certificate, budget: &mut Budget) -> bool {
    certificate.issuer == ca.subject && budget.attempt() && certificate.is_signed_by(ca)
}

pub(crate) fn is_current(certificate: &Certificate, now: u64) -> bool {
    (certificate.not_before..=certificate.not_after).contains(&now)
}

pub(crate) fn allows_client_auth(certificate: &Certificate) -> bool {
    let purposes = certificate.extended_key_usage();
    purposes.is_empty() || purposes.contains(&oid::CLIENT_AUTH) || purposes.contains(&ANY_PURPOSE)
}

/// webpki checks neither the key usage of a CA nor the extended key usage of an anchor.
fn may_certify_clients(ca: &Certificate) -> bool {
    allows_client_auth(ca) && ca.key_usage().is_none_or(|usage| usage & extension::CERT_SIGN != 0)
}

fn path<'a>(
    leaf: &'a Certificate,
    intermediates: &'a [Certificate],
    anchor: &'a Certificate,
    now: u64,
) -> Option<Vec<&'a Certificate>> {
    // `openssl x509 -req` makes version 1 certificates, which webpki does not parse.
    if leaf.extensions.is_empty()
        && anchor.extension(oid::NAME_CONSTRAINTS).is_none()
        && leaf.is_signed_by(anchor)
    {
        return Some(vec![leaf, anchor]);
    }
    let der = |certificate: &'a Certificate| CertificateDer::from(certificate.der.as_slice());
    let (leaf_der, anchor_der) = (der(leaf), der(anchor));
    let anchors = [anchor_from_trusted_cert(&anchor_der).ok()?];
    let candidates: Vec<_> =
        intermediates.iter().filter(|ca| may_certify_clients(ca)).map(der).collect();
    let (entity, time) = (
        EndEntityCert::try_from(&leaf_der).ok()?,
        UnixTime::since_unix_epoch(Duration::from_secs(now)),
    );
    let path = entity
        .verify_for_usage(
            ALL_VERIFICATION_ALGS,
            &anchors,
            &candidates,
            time,
            KeyUsage::client_auth(),
            None,
            None,
        )
        .ok()?;
    let used = path
        .intermediate_certificates()
        .map(|used| intermediates.iter().find(|ca| der(ca) == used.der()));
    let used: Vec<_> = used.collect::<Option<_>>()?;
    // webpki does not check the path length of an anchor.
    let is_short = anchor.path_length().is_none_or(|max| used.len() <= usize::from(max));
    is_short.then(|| [leaf].into_iter().chain(used).chain([anchor]).collect())
}
