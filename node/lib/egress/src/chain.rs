//! Finds a valid path from a server's certificate to a trusted one (RFC 5280, 6.1).
//!
//! webpki's path validation is not used, because it refuses certificates that are common on private
//! networks: version 1, a server certificate that is marked as a CA, `anyExtendedKeyUsage` and
//! critical policies. webpki still verifies every signature.

use conclave_x509::oid;
use conclave_x509::policies::{Extensions, Policies};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, Error};

use crate::certificate::{Algorithm, Certificate, refusal};
use crate::trust::{Root, Trust};

/// Accepts a certificate that is itself trusted, or that a trusted CA vouches for.
pub(crate) fn verify(
    leaf: &Certificate<'_>,
    intermediates: &[CertificateDer<'_>],
    trust: &Trust,
    algorithms: &[Algorithm],
    now: UnixTime,
) -> Result<(), Error> {
    leaf.check(now)?;
    let sent = intermediates.iter().map(|der| Certificate::parse(der));
    let sent = sent.collect::<Result<Vec<_>, _>>()?;
    if trust.roots().iter().any(|root| *root.der == *leaf.der()) {
        return Ok(());
    }
    let is_named = |root: &&Root| {
        leaf.issuer() == root.subject || sent.iter().any(|one| one.issuer() == root.subject)
    };
    let roots = trust.roots().iter().filter(is_named);
    let roots: Vec<_> = roots.flat_map(|root| Certificate::parse(&root.der)).collect();
    let (signatures_left, comparisons_left) = (SIGNATURES_MAX, COMPARISONS_MAX);
    Search { roots: &roots, sent: &sent, algorithms, now, signatures_left, comparisons_left }
        .complete(&[leaf])
}

/// A depth-first search, because a cross-signed CA has several paths and some may have expired.
struct Search<'a> {
    roots: &'a [Certificate<'a>],
    sent: &'a [Certificate<'a>],
    algorithms: &'a [Algorithm],
    now: UnixTime,
    signatures_left: usize,
    comparisons_left: usize,
}

impl<'a> Search<'a> {
    /// Tries every issuer of the last certificate of `path`, which starts with the server's.
    fn complete(&mut self, path: &[&'a Certificate<'a>]) -> Result<(), Error> {
        let unknown = Error::from(CertificateError::UnknownIssuer);
        let Some(last) = path.last().filter(|_| path.len() <= PATH_LENGTH_MAX) else {
            return Err(unknown);
        };
        let (roots, sent) = (self.roots.iter(), self.sent.iter());
        let candidates = roots.map(|root| (root, true)).chain(sent.map(|one| (one, false)));
        let mut cause = None;
        for (issuer, is_root) in candidates.filter(|(one, _)| one.subject() == last.issuer()) {
            if path.iter().any(|used| used.der() == issuer.der()) {
                continue;
            }
            self.signatures_left = self.signatures_left.checked_sub(1).ok_or_else(too_complex)?;
            let outcome = match last.is_signed_by(issuer, self.algorithms) {
                Ok(true) => self.extend(path, issuer, is_root),
                Ok(false) => continue,
                Err(error) => Err(error),
            };
            match outcome {
                Ok(()) => return Ok(()),
                Err(error) => cause = cause.or(Some(error).filter(|error| *error != unknown)),
            }
        }
        Err(cause.unwrap_or(unknown))
    }

    /// `issuer` has signed the last certificate of `path`.
    fn extend(
        &mut self,
        path: &[&'a Certificate<'a>],
        issuer: &'a Certificate<'a>,
        is_root: bool,
    ) -> Result<(), Error> {
        issuer.check(self.now)?;
        issuer.check_authority(is_root, path.len() - 1)?;
        let longer = [path, &[issuer]].concat();
        if !is_root {
            return self.complete(&longer);
        }
        self.check_names(&longer)?;
        check_policies(path).map_err(|fault| refusal(format!("a certificate of its chain {fault}")))
    }

    /// Applies each CA's name constraints to the certificates below it.
    fn check_names(&mut self, path: &[&Certificate<'_>]) -> Result<(), Error> {
        for (depth, authority) in path.iter().enumerate().skip(1) {
            let Some(constraints) = authority.name_constraints()? else { continue };
            for certificate in &path[..depth] {
                let names = certificate.alt_names()?;
                let left = self.comparisons_left.checked_sub(names.len() * constraints.count());
                self.comparisons_left = left.ok_or_else(too_complex)?;
                let encoded = certificate.value(oid::SUBJECT_ALT_NAME);
                if encoded.is_some_and(|names| !constraints.permit(names)) {
                    return Err(refusal("it has a name that a CA's name constraints forbid"));
                }
            }
        }
        Ok(())
    }
}

/// Checks a path from the server's certificate up to the trusted one, which is not included.
fn check_policies(path: &[&Certificate<'_>]) -> Result<(), String> {
    let Some((leaf, authorities)) = path.split_first() else { return Ok(()) };
    let mut policies = Policies::default();
    for authority in authorities.iter().rev() {
        let is_rollover = authority.subject() == authority.issuer();
        policies.add(*authority, is_rollover)?;
        policies.descend(*authority, is_rollover)?;
    }
    policies.add(*leaf, false)?;
    policies.finish(*leaf)
}

fn too_complex() -> Error {
    refusal("its chain takes too much work to verify")
}

const PATH_LENGTH_MAX: usize = 10;
const SIGNATURES_MAX: usize = 100;
const COMPARISONS_MAX: usize = 250_000;
