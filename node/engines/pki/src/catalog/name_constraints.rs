//! The name constraints of an issuer and of the CAs above it (RFC 5280, section 4.2.1.10).
//!
//! Verifiers enforce them. Checking here too reports the cause before a certificate is deployed.

use std::fmt::Display;

use conclave_x509::extension::Subtrees;
use conclave_x509::{AltNames, Certificate, Name};
use ipnet::IpNet;
use url::Url;

use crate::error::{Result, ensure};

pub(crate) struct NameConstraints {
    ca: Name,
    permitted: Subtrees,
    excluded: Subtrees,
}

impl NameConstraints {
    pub(super) fn of(ca: &Certificate) -> Option<Self> {
        let (permitted, excluded) = ca.name_constraints()?;
        Some(Self { ca: ca.subject.clone(), permitted, excluded })
    }

    /// Every constraint's text, which is empty for a network.
    pub(super) fn bases(&self) -> impl Iterator<Item = &str> {
        [&self.permitted, &self.excluded].into_iter().flat_map(|trees| {
            let texts = [&trees.dns, &trees.emails, &trees.uris].into_iter().flatten();
            texts.map(String::as_str).chain(trees.networks.iter().map(|_| ""))
        })
    }

    pub(super) fn check(&self, names: &AltNames) -> Result<()> {
        let Self { permitted, excluded, .. } = self;
        self.check_kind(&names.dns, &permitted.dns, &excluded.dns, |host, base| is_in(host, base))?;
        self.check_kind(&names.emails, &permitted.emails, &excluded.emails, |email, base| {
            email.eq_ignore_ascii_case(base)
                || email.rsplit_once('@').is_some_and(|(_, host)| is_in(host, base))
        })?;
        for uri in &names.uris {
            let url = Url::parse(uri).ok();
            let host = url.as_ref().and_then(Url::host_str);
            self.check_kind(&[uri], &permitted.uris, &excluded.uris, |_, base| {
                host.is_some_and(|host| is_in(host, base))
            })?;
        }
        self.check_kind(&names.ips, &permitted.networks, &excluded.networks, |ip, [base, mask]| {
            IpNet::with_netmask(*base, *mask).is_ok_and(|network| network.contains(ip))
        })
    }

    fn check_kind<N: Display, B>(
        &self,
        names: &[N],
        permitted: &[B],
        excluded: &[B],
        matches: impl Fn(&N, &B) -> bool,
    ) -> Result<()> {
        for name in names {
            let any = |bases: &[B]| bases.iter().any(|base| matches(name, base));
            let is_allowed = (permitted.is_empty() || any(permitted)) && !any(excluded);
            ensure!(is_allowed, "{name} is not allowed by the name constraints of {}", self.ca);
        }
        Ok(())
    }
}

/// `example.com` covers itself and its subdomains, and `.example.com` only the subdomains.
fn is_in(host: &str, domain: &str) -> bool {
    let (host, domain) = (host.to_ascii_lowercase(), domain.to_ascii_lowercase());
    host.strip_suffix(&domain).is_some_and(|rest| {
        rest.is_empty() || rest.ends_with('.') || domain.is_empty() || domain.starts_with('.')
    })
}
