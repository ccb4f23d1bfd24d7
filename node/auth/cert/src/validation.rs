//! Validates a certification path for client authentication (RFC 5280, section 6.1).
//!
//! The trust anchor's validity, key usages, path length and name constraints apply too (RFC 5937).
//! An error is a cause for the log. webpki is not used, because it rejects URI and directory name
//! constraints and critical policy extensions.

use conclave_x509::policies::{Policies, decode};
use conclave_x509::{Certificate, Name, Oid, oid};
use der::asn1::{AnyRef, BitStringRef};

/// **Each certificate in `chain` must be signed by the next.** The last is the trust anchor.
pub(crate) fn validate(chain: &[&Certificate], now: u64) -> Result<(), String> {
    let mut policies = Policies::default();
    for (index, &certificate) in chain.iter().enumerate().rev() {
        let (below, above) = (&chain[..index], &chain[index + 1..]);
        let blame = |fault: String| format!("{} {fault}", describe(&certificate.subject));
        if !is_current(certificate, now) {
            return Err(blame("has expired or is not yet valid".into()));
        }
        check_purposes(certificate).map_err(blame)?;
        if !below.is_empty() {
            check_issuer(certificate).map_err(blame)?;
            check_path_length(certificate, &below[1..]).map_err(blame)?;
        }
        if above.is_empty() {
            continue;
        }
        check_critical_extensions(certificate).map_err(blame)?;
        // A CA's certificate for its own new key is exempt from most constraints.
        let is_rollover = !below.is_empty() && is_self_issued(certificate);
        if !is_rollover {
            let checked = above.iter().try_for_each(|ca| ca.check_name_constraints(certificate));
            checked.map_err(|error| error.to_string())?;
        }
        policies.add(certificate, is_rollover).map_err(blame)?;
        if below.is_empty() {
            policies.finish(certificate).map_err(blame)?;
        } else {
            policies.descend(certificate, is_rollover).map_err(blame)?;
        }
    }
    Ok(())
}

pub(crate) fn is_current(certificate: &Certificate, now: u64) -> bool {
    (certificate.not_before..=certificate.not_after).contains(&now)
}

/// An extended key usage in a CA limits every certificate below it, as in Go and OpenSSL.
pub(crate) fn check_purposes(certificate: &Certificate) -> Result<(), String> {
    let purposes = decode::<Vec<AnyRef<'_>>>(certificate, oid::EXTENDED_KEY_USAGE)?;
    let allows_clients = |purpose: &AnyRef<'_>| {
        [oid::CLIENT_AUTH, ANY_PURPOSE].iter().any(|id| id.as_bytes() == purpose.value())
    };
    if purposes.is_some_and(|purposes| !purposes.iter().any(allows_clients)) {
        return Err("has an extended key usage that does not allow client authentication".into());
    }
    if !certificate.extension(APPLICATION_POLICIES).is_some_and(|extension| extension.critical) {
        return Ok(());
    }
    let policies = decode::<Vec<Vec<AnyRef<'_>>>>(certificate, APPLICATION_POLICIES)?;
    let mut ids = policies.iter().flatten().filter_map(|policy| policy.first());
    match ids.any(|id| allows_clients(id) || id.value() == ANY_APPLICATION.as_bytes()) {
        true => Ok(()),
        false => Err("has application policies that do not allow client authentication".into()),
    }
}

pub(crate) fn check_issuer(ca: &Certificate) -> Result<(), String> {
    if !ca.is_ca() {
        return Err("is not a CA".into());
    }
    let usage = decode::<BitStringRef<'_>>(ca, oid::KEY_USAGE)?;
    match usage.is_none_or(|usage| usage.bits().nth(KEY_CERT_SIGN_BIT) == Some(true)) {
        true => Ok(()),
        false => Err("has a key usage that does not allow signing certificates".into()),
    }
}

fn check_path_length(ca: &Certificate, cas_below: &[&Certificate]) -> Result<(), String> {
    let length = cas_below.iter().filter(|below| !is_self_issued(below)).count() as u64;
    match ca.max_path_length().filter(|limit| length > *limit) {
        Some(limit) => Err(format!("has a path length constraint of {limit}")),
        None => Ok(()),
    }
}

fn check_critical_extensions(certificate: &Certificate) -> Result<(), String> {
    let mut critical = certificate.extensions.iter().filter(|extension| extension.critical);
    match critical.find(|extension| !RECOGNIZED.contains(&extension.extn_id)) {
        Some(unknown) => Err(format!("has the unknown critical extension {}", unknown.extn_id)),
        None => Ok(()),
    }
}

fn is_self_issued(certificate: &Certificate) -> bool {
    certificate.issuer.matches(&certificate.subject)
}

/// Quotes a name, which an anonymous client may have chosen.
pub(crate) fn describe(name: &Name) -> String {
    format!("{:?}", format!("{:.200}", name.to_string()))
}

const KEY_CERT_SIGN_BIT: usize = 5;
const ANY_PURPOSE: Oid = Oid::new_unwrap("2.5.29.37.0");

/// Active Directory's counterpart of the extended key usage, encoded like certificate policies.
const APPLICATION_POLICIES: Oid = Oid::new_unwrap("1.3.6.1.4.1.311.21.10");
const ANY_APPLICATION: Oid = Oid::new_unwrap("1.3.6.1.4.1.311.10.12.1");
const ISSUER_ALT_NAME: Oid = Oid::new_unwrap("2.5.29.18");
const SUBJECT_INFO_ACCESS: Oid = Oid::new_unwrap("1.3.6.1.5.5.7.1.11");

/// The extensions that validation processes, and those that only inform.
const RECOGNIZED: [Oid; 17] = [
    oid::BASIC_CONSTRAINTS,
    oid::KEY_USAGE,
    oid::EXTENDED_KEY_USAGE,
    oid::SUBJECT_ALT_NAME,
    oid::NAME_CONSTRAINTS,
    oid::CERTIFICATE_POLICIES,
    oid::POLICY_MAPPINGS,
    oid::POLICY_CONSTRAINTS,
    oid::INHIBIT_ANY_POLICY,
    oid::SUBJECT_KEY_ID,
    oid::AUTHORITY_KEY_ID,
    oid::CRL_DISTRIBUTION_POINTS,
    oid::AUTHORITY_INFO_ACCESS,
    oid::FRESHEST_CRL,
    APPLICATION_POLICIES,
    ISSUER_ALT_NAME,
    SUBJECT_INFO_ACCESS,
];
