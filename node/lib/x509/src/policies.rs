//! Certificate policy processing (RFC 5280, sections 6.1.3 to 6.1.5).
//!
//! Callers accept any policy, so all that matters is whether the valid policy tree is empty. Only its
//! deepest level is kept, as a set; the whole tree can grow exponentially (RFC 9618).

use std::collections::BTreeSet;

use der::asn1::AnyRef;
use der::{Decode, Sequence, Tagged};

use crate::{Certificate, Oid, oid};

/// A certificate, whichever parser has read it.
pub trait Extensions {
    /// The encoded value of an extension.
    fn value(&self, id: Oid) -> Option<&[u8]>;
}

impl Extensions for Certificate {
    fn value(&self, id: Oid) -> Option<&[u8]> {
        self.extension(id).map(|extension| extension.extn_value.as_bytes())
    }
}

/// Decodes an extension, if it is present.
///
/// # Errors
/// It is malformed. Treating it as absent would lift a restriction.
pub fn decode<'a, T: Decode<'a>>(
    certificate: &'a impl Extensions,
    id: Oid,
) -> Result<Option<T>, String> {
    let decoded = certificate.value(id).map(T::from_der);
    decoded.transpose().map_err(|_| format!("has a malformed extension {id}"))
}

/// `2.5.29.32.0`. Policies are compared in their encoded form.
const ANY_POLICY: &[u8] = &[0x55, 0x1d, 0x20, 0];

/// The state on the way from the trust anchor to the leaf. Each counter is the number of certificates
/// that may follow before its restriction applies.
///
/// `is_rollover` marks a CA's certificate for its own new key. An error completes a sentence whose
/// subject is the certificate.
pub struct Policies<'a> {
    valid: BTreeSet<&'a [u8]>,
    explicit_policy: usize,
    policy_mapping: usize,
    inhibit_any_policy: usize,
}

#[derive(Sequence)]
struct Mapping<'a> {
    from: AnyRef<'a>,
    to: AnyRef<'a>,
}

impl Default for Policies<'_> {
    fn default() -> Self {
        Self {
            valid: BTreeSet::from([ANY_POLICY]),
            explicit_policy: usize::MAX,
            policy_mapping: usize::MAX,
            inhibit_any_policy: usize::MAX,
        }
    }
}

impl<'a> Policies<'a> {
    /// Keeps the policies that `certificate` asserts: section 6.1.3, steps (d) and (e).
    pub fn add(
        &mut self,
        certificate: &'a impl Extensions,
        is_rollover: bool,
    ) -> Result<(), String> {
        let entries = decode::<Vec<Vec<AnyRef<'a>>>>(certificate, oid::CERTIFICATE_POLICIES)?;
        let ids = entries.iter().flatten().filter_map(|entry| entry.first());
        let mut asserted = BTreeSet::from_iter(ids.map(|id| id.value()));
        let keeps_all = asserted.remove(ANY_POLICY) && (self.inhibit_any_policy > 0 || is_rollover);
        asserted.retain(|policy| self.allows(policy));
        if keeps_all {
            asserted.append(&mut self.valid);
        }
        self.valid = asserted;
        Ok(())
    }

    /// Applies a CA's mappings and constraints to the certificates below it: section 6.1.4.
    pub fn descend(&mut self, ca: &'a impl Extensions, is_rollover: bool) -> Result<(), String> {
        self.map(ca)?;
        let [explicit, mapping] = constraints(ca)?;
        let any = decode(ca, oid::INHIBIT_ANY_POLICY)?.map_or(Ok(usize::MAX), count)?;
        for (counter, limit) in [
            (&mut self.explicit_policy, explicit),
            (&mut self.policy_mapping, mapping),
            (&mut self.inhibit_any_policy, any),
        ] {
            *counter = counter.saturating_sub(usize::from(!is_rollover)).min(limit);
        }
        Ok(())
    }

    /// Section 6.1.5. An empty tree stays empty and no counter rises, so one check at the end suffices.
    pub fn finish(&self, leaf: &impl Extensions) -> Result<(), String> {
        let [explicit, _] = constraints(leaf)?;
        if self.valid.is_empty() && (self.explicit_policy <= 1 || explicit == 0) {
            return Err("has no certificate policy that is valid in the whole path, \
                        which a policy constraint requires"
                .into());
        }
        Ok(())
    }

    fn map(&mut self, ca: &'a impl Extensions) -> Result<(), String> {
        let pairs = decode::<Vec<Mapping<'a>>>(ca, oid::POLICY_MAPPINGS)?.unwrap_or_default();
        let pairs = Vec::from_iter(pairs.iter().map(|pair| (pair.from.value(), pair.to.value())));
        if pairs.iter().any(|&(from, to)| from == ANY_POLICY || to == ANY_POLICY) {
            return Err("has a policy mapping from or to anyPolicy".into());
        }
        let applied = pairs.iter().filter(|(from, _)| self.policy_mapping > 0 && self.allows(from));
        let targets = Vec::from_iter(applied.map(|(_, to)| *to));
        for (from, _) in pairs {
            self.valid.remove(from);
        }
        self.valid.extend(targets);
        Ok(())
    }

    fn allows(&self, policy: &[u8]) -> bool {
        self.valid.contains(policy) || self.valid.contains(ANY_POLICY)
    }
}

/// `requireExplicitPolicy` and `inhibitPolicyMapping`.
pub(crate) fn constraints(certificate: &impl Extensions) -> Result<[usize; 2], String> {
    let mut limits = [usize::MAX; 2];
    let fields = decode::<Vec<AnyRef<'_>>>(certificate, oid::POLICY_CONSTRAINTS)?;
    for field in fields.unwrap_or_default() {
        let limit = limits.get_mut(field.tag().number().0 as usize);
        *limit.ok_or("has malformed policy constraints")? = count(field)?;
    }
    Ok(limits)
}

/// Reads a non-negative integer with any tag, and saturates.
fn count(integer: AnyRef<'_>) -> Result<usize, String> {
    let append = |sum: usize, byte: &u8| sum.saturating_mul(256).saturating_add((*byte).into());
    match integer.value() {
        bytes @ [0..=0x7f, ..] => Ok(bytes.iter().fold(0, append)),
        _ => Err("has a policy constraint with an invalid number".into()),
    }
}
