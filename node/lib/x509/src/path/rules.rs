//! The rules that need only extensions. A CA applies them to predict what verifiers will accept.

use std::collections::BTreeSet;

use der::Decode;
use der::asn1::{AnyRef, BitStringRef};

use super::Fault;
use crate::extension::BasicConstraints;
use crate::policies::{self, Extensions};
use crate::{AnyOid, Oid, oid};

/// Checks that the key usage, if there is one, allows signing certificates.
pub fn check_key_usage(ca: &impl Extensions) -> Result<(), Fault> {
    let usage = decode::<BitStringRef<'_>>(ca, oid::KEY_USAGE)?;
    let may_sign = usage.is_none_or(|usage| usage.bits().nth(KEY_CERT_SIGN_BIT) == Some(true));
    may_sign.then_some(()).ok_or(Fault::KeyUsage)
}

/// Returns a test of whether the extended key usage, if there is one, allows a purpose. In a CA it
/// limits every certificate below, as in Go and OpenSSL.
pub fn allowed_purposes(certificate: &impl Extensions) -> Result<impl Fn(&AnyOid) -> bool, Fault> {
    let listed = decode::<Vec<AnyRef<'_>>>(certificate, oid::EXTENDED_KEY_USAGE)?;
    let listed = listed.map(|ids| BTreeSet::from_iter(ids.iter().map(|id| id.value())));
    let limited = listed.filter(|ids| !ids.contains(ANY_PURPOSE.as_bytes()));
    Ok(move |purpose: &AnyOid| limited.as_ref().is_none_or(|ids| ids.contains(purpose.as_bytes())))
}

/// Returns the first of `cas`, which run upwards, whose path length is exceeded, and that length.
/// `below` CAs follow the first, and `counts` selects the others that add to the length.
pub fn exceeded_path_length<'a, C: Extensions>(
    cas: impl IntoIterator<Item = &'a C>,
    mut below: u64,
    counts: impl Fn(&C) -> bool,
) -> Option<(&'a C, u64)> {
    for ca in cas {
        if let Ok(Some(BasicConstraints { path_length: Some(limit), .. })) =
            decode(ca, oid::BASIC_CONSTRAINTS)
            && limit < below
        {
            return Some((ca, limit));
        }
        below += u64::from(counts(ca));
    }
    None
}

/// Whether `requireExplicitPolicy` applies to a path with `below` certificates after `ca`.
pub fn requires_policy(ca: &impl Extensions, below: usize) -> bool {
    policies::constraints(ca).is_ok_and(|[skipped, _]| skipped <= below)
}

/// Whether every verifier processes this extension, so that it may be critical.
pub fn is_processed(id: Oid) -> bool {
    RESTRICTING.contains(&id)
        || [oid::NAME_CONSTRAINTS, oid::CERTIFICATE_POLICIES, oid::CRL_DISTRIBUTION_POINTS]
            .contains(&id)
}

pub(super) fn decode<'a, T: Decode<'a>>(
    certificate: &'a impl Extensions,
    id: Oid,
) -> Result<Option<T>, Fault> {
    policies::decode(certificate, id).map_err(|_| Fault::MalformedExtension(id))
}

/// The processed extensions that strict syntax checks cover even if they are not critical.
pub(super) const RESTRICTING: [Oid; 7] = [
    oid::BASIC_CONSTRAINTS,
    oid::KEY_USAGE,
    oid::EXTENDED_KEY_USAGE,
    oid::SUBJECT_ALT_NAME,
    oid::POLICY_MAPPINGS,
    oid::POLICY_CONSTRAINTS,
    oid::INHIBIT_ANY_POLICY,
];

pub(super) const ANY_PURPOSE: Oid = Oid::new_unwrap("2.5.29.37.0");
const KEY_CERT_SIGN_BIT: usize = 5;
