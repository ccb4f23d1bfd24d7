//! Which names and keys a role allows.
//!
//! The checks see only the final [`Names`], so request fields, CSRs and ACME get the same verdict.

use std::borrow::Cow;

use conclave_mount::Context;
use conclave_mount::pattern::{check_comparisons, matches_glob};
use conclave_x509::{KeyType, OtherName};

use super::Role;
use crate::error::{Result, ensure};
use crate::fields;
use crate::issuance::Names;
use crate::issuance::names::other_name;
use crate::syntax::{escape, imitates_ascii, is_host_name, to_ascii};

impl Role {
    pub(crate) fn check_key(&self, key: KeyType) -> Result<()> {
        let Self { key_type, key_bits, .. } = self;
        if key_type != "any" {
            ensure!(key.name() == key_type, "role requires keys of type {key_type}");
            let bits = i64::from(key.bits());
            ensure!(
                bits >= *key_bits || key == KeyType::Ed25519,
                "role requires a minimum of a {key_bits}-bit key, but CSR's key is {bits} bits"
            );
        }
        Ok(())
    }

    pub(crate) fn check_names(&self, cx: &mut Context<'_>, names: &Names) -> Result<()> {
        let domains = render(cx, &self.allowed_domains, self.allowed_domains_template)?;
        let domains = Vec::from_iter(domains.iter().map(|one| to_ascii(one).to_ascii_lowercase()));
        let allows = |name: &str| self.allows(name, &domains, &cx.request.caller.display_name);
        let Names { common_name, serial_number, user_ids, alt, .. } = names;
        let hosts = alt.dns.iter().chain(&alt.emails).chain([common_name]);
        check_comparisons("allowed_domains", &domains, hosts)?;
        check_comparisons("allowed_serial_numbers", &self.allowed_serial_numbers, [serial_number])?;
        check_comparisons("allowed_user_ids", &self.allowed_user_ids, user_ids)?;
        if !common_name.is_empty() && self.cn_validations != ["disabled"] {
            let kind = if common_name.contains('@') { "email" } else { "hostname" };
            let is_allowed = self.cn_validations.iter().any(|allowed| allowed == kind)
                && allows(&to_ascii(common_name));
            ensure!(is_allowed, "common name {common_name} not allowed by this role");
        }
        for name in &alt.dns {
            let is_allowed = !name.contains('@') && allows(name);
            ensure!(is_allowed, "subject alternate name {name} not allowed by this role");
        }
        for name in &alt.emails {
            let is_allowed = name.contains('@') && allows(name);
            ensure!(is_allowed, "email address {name} not allowed by this role");
        }
        ensure!(
            serial_number.is_empty() || any_glob(&self.allowed_serial_numbers, serial_number),
            "serial_number {serial_number} not allowed by this role"
        );
        for id in user_ids {
            ensure!(any_glob(&self.allowed_user_ids, id), "user_id {id} not allowed by this role");
        }
        self.check_other_kinds(cx, names)
    }

    fn check_other_kinds(&self, cx: &mut Context<'_>, names: &Names) -> Result<()> {
        let Names { alt, others, .. } = names;
        let networks = fields::networks(&self.allowed_ip_sans_cidr, "allowed_ip_sans_cidr")?;
        let ips = alt.ips.iter().map(|_| "");
        check_comparisons("allowed_ip_sans_cidr", &self.allowed_ip_sans_cidr, ips)?;
        for ip in &alt.ips {
            ensure!(
                self.allow_ip_sans,
                "IP Subject Alternative Names are not allowed in this role"
            );
            let is_allowed = networks.is_empty() || networks.iter().any(|net| net.contains(ip));
            ensure!(is_allowed, "IP address {ip} not allowed by this role");
        }
        let uris = render(cx, &self.allowed_uri_sans, self.allowed_uri_sans_template)?;
        let uris = Vec::from_iter(uris.iter().map(|pattern| escape(pattern)));
        check_comparisons("allowed_uri_sans", &uris, &alt.uris)?;
        for uri in &alt.uris {
            ensure!(any_glob(&uris, &escape(uri)), "URI {uri} not allowed by this role");
        }
        let allowed = &self.allowed_other_sans;
        if others.is_empty() || allowed.iter().any(|entry| entry == "*") {
            return Ok(());
        }
        check_comparisons("allowed_other_sans", allowed, others.iter().map(OtherName::text))?;
        let allowed =
            Vec::from_iter(allowed.iter().flat_map(|one| other_name(one, "allowed_other_sans")));
        for (oid, value) in others.iter().map(|other| (other.id(), other.text())) {
            let is_allowed =
                allowed.iter().any(|(id, glob)| id == oid && matches_glob(glob, value));
            ensure!(is_allowed, "other SAN {value} not allowed for OID {oid} by this role");
        }
        Ok(())
    }

    /// Whether a host name or email address is allowed. `domains` are in lower-case ASCII.
    fn allows(&self, name: &str, domains: &[String], display_name: &str) -> bool {
        let name = name.to_ascii_lowercase();
        let host = name.split_once('@').map_or(&*name, |(_, host)| host);
        if host.contains('@') || (self.enforce_hostnames && !is_host_name(host)) {
            return false;
        }
        if let Some((before, after)) = host.split_once('*') {
            let is_well_formed = host == name && !before.contains('.') && !after.contains('*');
            if !(is_well_formed && self.allow_wildcard_certificates) {
                return false;
            }
        }
        let is_within = |domain: &str, allow_bare: bool| {
            let is_below = host.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'));
            let is_bare = host == domain || name == domain;
            !domain.is_empty() && (allow_bare && is_bare || self.allow_subdomains && is_below)
        };
        self.allow_any_name
            || self.allow_localhost
                && (is_within("localhost", true) || is_within("localdomain", true))
            || self.allow_token_displayname && is_within(&display_name.to_ascii_lowercase(), true)
            || domains.iter().any(|domain| {
                is_within(domain, self.allow_bare_domains)
                    || self.allow_glob_domains
                        && domain.contains('*')
                        && matches_glob(domain, &name)
            })
    }
}

/// Expands identity templates, and drops those for which the caller has no usable value.
fn render<'a>(
    cx: &mut Context<'_>,
    patterns: &'a [String],
    are_templates: bool,
) -> Result<Cow<'a, [String]>> {
    if !are_templates {
        return Ok(patterns.into());
    }
    let is_special = |c: char| c == '*' || c == ',' || imitates_ascii(c);
    let is_literal = |value: &str| !value.contains(is_special) && value != "+";
    patterns.iter().filter_map(|pattern| cx.render_with(pattern, is_literal).transpose()).collect()
}

fn any_glob(patterns: &[String], text: &str) -> bool {
    patterns.iter().any(|pattern| matches_glob(pattern, text))
}
