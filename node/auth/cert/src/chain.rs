//! Finds a valid certification path from a client's certificate to one that a role trusts.

use std::collections::BTreeMap;

use conclave_x509::{CanonicalName, Certificate};

use crate::budget::Budget;
use crate::validation::{self, describe};

/// Certificates with equal names and keys can be ordered in very many ways.
const PATHS_MAX: usize = 32;

/// The ways in which a client's certificates sign each other. They are the same for every role.
pub(crate) struct Paths<'a> {
    leaf: &'a Certificate,
    intermediates: &'a [Certificate],
    /// Shortest first.
    paths: Vec<Path<'a>>,
    /// A certificate that was not signed by the one with its issuer's name.
    bad_signature: Option<&'a Certificate>,
}

/// Certificates from the leaf upwards, each signed by the next.
struct Path<'a> {
    certificates: Vec<&'a Certificate>,
    top: &'a Certificate,
    top_issuer: Option<CanonicalName>,
}

impl<'a> Paths<'a> {
    pub(crate) fn new(leaf: &'a Certificate, intermediates: &'a [Certificate]) -> Self {
        let mut bad_signature = None;
        // Each signature is checked once, however many paths contain it.
        let mut links = Vec::new();
        for child in [leaf].into_iter().chain(intermediates) {
            for ca in intermediates.iter().filter(|ca| *ca != child) {
                if child.is_signed_by(ca) {
                    links.push((child, ca));
                } else if child.issuer.matches(&ca.subject) {
                    bad_signature.get_or_insert(child);
                }
            }
        }
        let mut paths = vec![Path::new(&[], leaf)];
        for index in 0..PATHS_MAX {
            let Some(path) = paths.get(index) else { break };
            let parents = links
                .iter()
                .filter(|(child, ca)| *child == path.top && !path.certificates.contains(ca));
            let longer = parents.map(|(_, ca)| Path::new(&path.certificates, ca));
            let longer = Vec::from_iter(longer.take(PATHS_MAX - paths.len()));
            paths.extend(longer);
        }
        Self { leaf, intermediates, paths, bad_signature }
    }

    /// Returns the verified chain from the leaf to a certificate in `trusted`, or why there is none.
    ///
    /// If `trusted` holds a certificate that is not a CA, it trusts only exact copies. The CAs beside
    /// it are then just its chain, as in a `fullchain.pem`.
    pub(crate) fn verify<'t>(
        &self,
        trusted: &'t [Certificate],
        now: u64,
        budget: &mut Budget,
    ) -> Result<Vec<&'t Certificate>, String>
    where
        'a: 't,
    {
        let leaf = self.leaf;
        if trusted.contains(leaf) {
            let mut issuers = trusted.iter().chain(self.intermediates);
            let issuer = issuers.find(|ca| signed(ca, leaf, budget));
            return Ok([leaf].into_iter().chain(issuer).collect());
        }
        if !trusted.iter().all(Certificate::is_ca) {
            return Err("the role holds another client's certificate, and accepts only that".into());
        }
        let mut chain = self.anchor(trusted, now, budget)?;
        // The role's other CAs that are above the anchor, so that a CRL can revoke them too.
        while let Some(parent) = trusted.iter().find(|ca| {
            !chain.contains(ca) && chain.last().is_some_and(|top| signed(ca, top, budget))
        }) {
            chain.push(parent);
        }
        Ok(chain)
    }

    /// The first path that is valid below one of `trusted`, followed by that trust anchor.
    fn anchor<'t>(
        &self,
        trusted: &'t [Certificate],
        now: u64,
        budget: &mut Budget,
    ) -> Result<Vec<&'t Certificate>, String>
    where
        'a: 't,
    {
        let (mut cause, mut bad_signature) = (None, self.bad_signature);
        for anchor in trusted {
            let Some(name) = anchor.subject.canonical() else { continue };
            let is_below = |path: &&Path<'_>| path.top_issuer.as_ref() == Some(&name);
            let below = Vec::from_iter(self.paths.iter().filter(is_below));
            if below.is_empty() || !budget.attempt() {
                continue;
            }
            // Many paths can end in the same certificate.
            let mut verdicts = BTreeMap::new();
            for path in below {
                if !*verdicts.entry(&path.top.der).or_insert_with(|| path.top.is_signed_by(anchor))
                {
                    bad_signature.get_or_insert(path.top);
                    continue;
                }
                let chain = Vec::from_iter(path.certificates.iter().copied().chain([anchor]));
                if !budget.add_chain(&chain) {
                    break;
                }
                match validation::validate(&chain, now) {
                    Ok(()) => return Ok(chain),
                    Err(fault) => cause = cause.or(Some(fault)),
                }
            }
        }
        Err(cause.unwrap_or_else(|| self.untrusted(bad_signature)))
    }

    fn untrusted(&self, bad_signature: Option<&Certificate>) -> String {
        if let Some(certificate) = bad_signature {
            return format!(
                "the signature of {} is invalid, or uses SHA-1 or an unsupported key",
                describe(&certificate.subject)
            );
        }
        let top = self.paths.last().map_or(self.leaf, |path| path.top);
        format!(
            "the issuer {} is not trusted, or the client did not send its certificate",
            describe(&top.issuer)
        )
    }
}

impl<'a> Path<'a> {
    fn new(below: &[&'a Certificate], top: &'a Certificate) -> Self {
        Self { certificates: [below, &[top]].concat(), top, top_issuer: top.issuer.canonical() }
    }
}

fn signed(ca: &Certificate, certificate: &Certificate, budget: &mut Budget) -> bool {
    certificate.issuer.matches(&ca.subject) && budget.attempt() && certificate.is_signed_by(ca)
}
