//! Checks that the node's API certificates renew without a person.

use conclave_routes::problems::{Finding, Kind, Remedy};

use super::Services;
use crate::tls::CertificateSource;

/// Finds the listeners whose certificate nothing seems to renew. A node cannot see what writes its
/// files, so it goes by their lifetime: ACME and cert-manager issue certificates for 90 days or less.
pub(super) fn check(node: &Services) -> Vec<Finding> {
    let findings = node.certificates.listeners().filter_map(|(listener, tls)| {
        let leaf = tls.leaf();
        let days = leaf.not_after.saturating_sub(leaf.not_before) / DAY_S;
        let detail = match tls.source() {
            CertificateSource::SelfSigned => "the certificate is self-signed at each start".into(),
            CertificateSource::Files if days > RENEWED_DAYS_MAX => {
                format!("the certificate in the files lasts {days} days, so it is probably renewed by hand")
            }
            _ => return None,
        };
        let subject = listener.address.to_string();
        Some(Finding::new(Kind::CertificateNotRenewed, subject, detail, Remedy::AutomateRenewal))
    });
    findings.collect()
}

const RENEWED_DAYS_MAX: u64 = 100;
const DAY_S: u64 = 24 * 60 * 60;
