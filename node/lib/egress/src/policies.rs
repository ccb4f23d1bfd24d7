//! Certificate policies (RFC 5280, 6.1.3 to 6.1.5). A client accepts any policy, so they matter only
//! if a CA requires one that is valid in the whole path.

use std::collections::BTreeSet;

use rustls::Error;
use x509_parser::extensions::{ParsedExtension, PolicyMapping};

use crate::certificate::{Certificate, refusal};

/// Checks a path from the server's certificate up to the trusted one, which is not included.
pub(crate) fn verify(path: &[&Certificate<'_>]) -> Result<(), Error> {
    let mut valid = BTreeSet::from([ANY_POLICY]);
    // How many more certificates may follow before each restriction applies.
    let mut limits = [u32::MAX; 3];
    for (depth, certificate) in path.iter().enumerate().rev() {
        let own = Extensions::of(certificate);
        let is_rollover = depth > 0 && certificate.subject() == certificate.issuer();
        let [explicit, mapping, any] = limits;
        let mut next = own.policies;
        let keeps_all = next.remove(ANY_POLICY) && (any > 0 || is_rollover);
        next.retain(|policy| allows(&valid, policy));
        if keeps_all {
            next.append(&mut valid);
        }
        valid = next;
        if depth > 0 {
            map(&mut valid, own.mappings, mapping > 0)?;
            for (limit, own) in limits.iter_mut().zip(own.limits) {
                *limit = limit.saturating_sub(u32::from(!is_rollover)).min(own);
            }
        } else if valid.is_empty() && (explicit <= 1 || own.limits[0] == 0) {
            return Err(refusal("it lacks a certificate policy that its chain requires"));
        }
    }
    Ok(())
}

/// Encoded policy identifiers.
type Policies<'a> = BTreeSet<&'a [u8]>;

struct Extensions<'a> {
    policies: Policies<'a>,
    mappings: &'a [PolicyMapping<'a>],
    /// `requireExplicitPolicy`, `inhibitPolicyMapping` and `inhibitAnyPolicy`.
    limits: [u32; 3],
}

impl<'a> Extensions<'a> {
    fn of(certificate: &'a Certificate<'_>) -> Self {
        let mut own = Self { policies: Policies::new(), mappings: &[], limits: [u32::MAX; 3] };
        for extension in certificate.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::CertificatePolicies(list) => {
                    own.policies = list.iter().map(|one| one.policy_id.as_bytes()).collect();
                }
                ParsedExtension::PolicyMappings(list) => own.mappings = &list.mappings,
                ParsedExtension::PolicyConstraints(limits) => {
                    own.limits[0] = limits.require_explicit_policy.unwrap_or(u32::MAX);
                    own.limits[1] = limits.inhibit_policy_mapping.unwrap_or(u32::MAX);
                }
                ParsedExtension::InhibitAnyPolicy(limit) => own.limits[2] = limit.skip_certs,
                _ => {}
            }
        }
        own
    }
}

/// Replaces each mapped policy by its targets, or only removes it if mapping is not allowed.
fn map<'a>(
    valid: &mut Policies<'a>,
    mappings: &'a [PolicyMapping<'a>],
    is_allowed: bool,
) -> Result<(), Error> {
    let before = valid.clone();
    let mut targets = Vec::new();
    for PolicyMapping { issuer_domain_policy, subject_domain_policy } in mappings {
        let (from, to) = (issuer_domain_policy.as_bytes(), subject_domain_policy.as_bytes());
        if [from, to].contains(&ANY_POLICY) {
            return Err(refusal("a CA maps a policy from or to anyPolicy"));
        }
        valid.remove(from);
        targets.extend((is_allowed && allows(&before, from)).then_some(to));
    }
    valid.extend(targets);
    Ok(())
}

fn allows(valid: &Policies<'_>, policy: &[u8]) -> bool {
    valid.contains(policy) || valid.contains(ANY_POLICY)
}

/// `2.5.29.32.0`
const ANY_POLICY: &[u8] = &[0x55, 0x1d, 0x20, 0];
