//! Finds a valid, unrevoked chain from a client's certificate to one that a role trusts.

use conclave_mount::{Context, EngineError};
use conclave_x509::Certificate;
use conclave_x509::path::{Budget, Link, Options, Validator};

use crate::crls;
use crate::roles::Role;

/// The paths among a client's certificates. They are the same for every role.
pub(crate) struct Paths<'a> {
    leaf: &'a Certificate,
    intermediates: &'a [Certificate],
    validator: Validator<'a>,
}

/// Whether a role trusts a client.
pub(crate) enum Verdict<'a> {
    /// It does, through this chain from the leaf upwards.
    Trusted(Vec<&'a Certificate>),
    /// It would, but a CRL lists a certificate of each valid chain.
    Revoked,
    /// It does not, for a cause that is only for the log.
    Untrusted(String),
}

impl<'a> Paths<'a> {
    /// Fails with a cause for the log if no role can accept `leaf`, not even one that pins it.
    pub(crate) fn new(
        leaf: &'a Certificate,
        intermediates: &'a [Certificate],
        now: u64,
    ) -> Result<Self, String> {
        let parse = |certificate: &'a Certificate| {
            Link::parse(&certificate.der).map_err(|fault| format!("a certificate {fault}"))
        };
        let sent = intermediates.iter().map(parse).collect::<Result<_, _>>()?;
        let validator = Validator::new(parse(leaf)?, sent, Options::CLIENT, now);
        Ok(Self { leaf, intermediates, validator: validator.map_err(|cause| cause.to_string())? })
    }

    /// Checks the client against the certificates of `role` and the mount's CRLs. **The chain may be
    /// incomplete if `budget` is exceeded afterwards.**
    pub(crate) fn verify<'t>(
        &'t self,
        cx: &mut Context<'_>,
        role: &'t Role,
        budget: &mut Budget,
    ) -> Result<Verdict<'t>, EngineError> {
        let (leaf, trusted) = (self.leaf, &role.certificates);
        if trusted.contains(leaf) {
            let mut issuers = trusted.iter().chain(self.intermediates);
            let issuer = issuers.find(|ca| signed(ca, leaf, budget));
            let chain = Vec::from_iter([leaf].into_iter().chain(issuer));
            let is_revoked = crls::first_listed(cx, &chain)?.is_some();
            return Ok(if is_revoked { Verdict::Revoked } else { Verdict::Trusted(chain) });
        }
        if role.pinned.is_some() {
            let cause = "the role holds another client's certificate, and accepts only that";
            return Ok(Verdict::Untrusted(cause.into()));
        }
        // Remembered, so that the CRLs are not read again for each path through one of them.
        let mut revoked = Vec::new();
        let anchors = trusted.iter().map(|ca| (&ca.subject, &*ca.der));
        let found = self.validator.find(anchors, budget, |sent, anchor, budget| {
            let sent = sent.iter().map(|position| &self.intermediates[*position]);
            let mut chain =
                Vec::from_iter([leaf].into_iter().chain(sent).chain([&trusted[anchor]]));
            if chain.iter().any(|link| revoked.contains(link)) {
                return None;
            }
            let length = chain.len();
            add_parents(&mut chain, trusted, budget);
            match crls::first_listed(cx, &chain) {
                Ok(Some(listed)) if chain[..length].contains(&listed) => revoked.push(listed),
                // A revoked parent rules out every path to this anchor.
                Ok(Some(_)) => revoked.push(&trusted[anchor]),
                outcome => return Some(outcome.map(|_| chain)),
            }
            None
        });
        match found {
            Ok(chain) => chain.map(Verdict::Trusted),
            Err(_) if !revoked.is_empty() => Ok(Verdict::Revoked),
            Err(cause) => Ok(Verdict::Untrusted(cause.to_string())),
        }
    }
}

/// Appends the role's other CAs that are above the anchor, so that a CRL can revoke them too.
fn add_parents<'a>(
    chain: &mut Vec<&'a Certificate>,
    trusted: &'a [Certificate],
    budget: &mut Budget,
) {
    while let Some(parent) = trusted
        .iter()
        .find(|ca| !chain.contains(ca) && chain.last().is_some_and(|top| signed(ca, top, budget)))
    {
        chain.push(parent);
    }
}

fn signed(ca: &Certificate, certificate: &Certificate, budget: &mut Budget) -> bool {
    certificate.issuer.matches(&ca.subject) && budget.add_anchor() && certificate.is_signed_by(ca)
}
