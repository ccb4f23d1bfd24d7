//! Roles: what a caller may request, and what the certificate then holds.

mod constraints;
pub(crate) mod usage;

use std::sync::Arc;

use conclave_mount::internal::Meaning;
use conclave_mount::{Context, Hint};
use conclave_x509::{KeyType, Name, oid};

use crate::error::{Cause, Result, ensure, invalid};
use crate::fields;
use crate::issuance::{Names, keys, names};
use crate::settings::settings;

settings! {
    /// The constraints and contents of certificates.
    Role, RoleUpdate {
        Text {
            /// The issuer that signs, unless the path names one.
            #[schemars(transform = Hint::Essential(4), transform = Hint::Reference("./issuers"))]
            #[schemars(transform = Meaning::Other)]
            1 issuer_ref = "default",
            /// `rsa`, `ec`, `ed25519`, or `any` for roles that only sign.
            #[schemars(transform = Hint::OneOf(&["rsa", "ec", "ed25519", "any"]))]
            #[schemars(transform = Meaning::Other)]
            2 key_type = "rsa",
            /// A fixed expiry time, such as `2030-01-31T12:00:00Z`.
            #[schemars(transform = Meaning::Other)]
            3 not_after,
            /// `json-csr` takes the subject's serial number from the CSR if the request has none;
            /// `json` never does.
            #[schemars(transform = Hint::OneOf(&["json-csr", "json"]))]
            #[schemars(transform = Meaning::Other)]
            4 serial_number_source = "json-csr",
            /// Limits a request's `not_after`: `permit` any, `forbid` it, `ttl-limited` to the default
            /// lifetime, or a time that no certificate outlasts. By default, `max_ttl` limits it.
            #[schemars(transform = Meaning::Other)]
            51 not_after_bound,
        }
        Integer {
            /// The size of generated keys, and the minimum for CSRs.
            #[schemars(transform = Meaning::Other)]
            5 key_bits,
            /// The hash size for an RSA issuer: 256, 384 or 512.
            #[schemars(transform = Meaning::Other)]
            6 signature_bits,
        }
        Seconds {
            /// The default lifetime. Defaults to the mount's.
            #[schemars(transform = Hint::Essential(5), transform = Meaning::Limit)]
            7 ttl,
            /// The longest lifetime. Defaults to the mount's.
            #[schemars(transform = Hint::Essential(6), transform = Meaning::Limit)]
            8 max_ttl,
            /// How far the start of validity is backdated; 0 means the default.
            #[schemars(transform = Meaning::Other)]
            9 not_before_duration = BACKDATING_SECONDS,
        }
        Boolean {
            /// Allow every host name and email address.
            #[schemars(transform = Meaning::Permission)]
            10 allow_any_name,
            /// Allow the names in `allowed_domains` themselves.
            #[schemars(transform = Hint::Essential(3), transform = Meaning::Permission)]
            11 allow_bare_domains,
            /// Let `*` in `allowed_domains` match any text, including dots.
            #[schemars(transform = Meaning::Permission)]
            12 allow_glob_domains,
            /// Allow subdomains of `allowed_domains`, at any depth.
            #[schemars(transform = Hint::Essential(2), transform = Meaning::Permission)]
            13 allow_subdomains,
            /// Allow IP addresses.
            #[schemars(transform = Meaning::Permission)]
            14 allow_ip_sans = true,
            /// Allow `localhost` and `localdomain`.
            #[schemars(transform = Meaning::Permission)]
            15 allow_localhost = true,
            /// Allow a wildcard in the leftmost label.
            #[schemars(transform = Meaning::Permission)]
            16 allow_wildcard_certificates = true,
            /// Allow the display name of the caller's token as a name.
            #[schemars(transform = Meaning::Permission)]
            17 allow_token_displayname,
            /// Expand identity templates in `allowed_domains`.
            #[schemars(transform = Meaning::Other)]
            18 allowed_domains_template,
            /// Expand identity templates in `allowed_uri_sans`.
            #[schemars(transform = Meaning::Other)]
            19 allowed_uri_sans_template,
            /// Require valid host names.
            #[schemars(transform = Meaning::Requirement)]
            20 enforce_hostnames = true,
            /// Require a common name.
            #[schemars(transform = Meaning::Requirement)]
            21 require_cn = true,
            /// Take the common name from the CSR.
            #[schemars(transform = Meaning::Other)]
            22 use_csr_common_name = true,
            /// Take the alternative names from the CSR.
            #[schemars(transform = Meaning::Other)]
            23 use_csr_sans = true,
            /// Add the TLS server usage.
            #[schemars(transform = Meaning::Other)]
            24 server_flag = true,
            /// Add the TLS client usage.
            #[schemars(transform = Meaning::Other)]
            25 client_flag = true,
            /// Add the code signing usage.
            #[schemars(transform = Meaning::Other)]
            26 code_signing_flag,
            /// Add the email protection usage.
            #[schemars(transform = Meaning::Other)]
            27 email_protection_flag,
            /// Add basic constraints with `CA:FALSE`.
            #[schemars(transform = Meaning::Other)]
            28 basic_constraints_valid_for_non_ca,
            /// Sign with PSS padding if the issuer has an RSA key.
            #[schemars(transform = Meaning::Other)]
            29 use_pss,
            /// Attach a lease whose revocation revokes the certificate.
            #[schemars(transform = Meaning::Other)]
            30 generate_lease,
            /// Do not store certificates. Every node can then issue them.
            #[schemars(transform = Meaning::Other)]
            31 no_store,
            /// Refuse `cert_metadata`, as every role does.
            #[schemars(transform = Meaning::Other)]
            50 no_store_metadata,
        }
        List {
            /// The domains for `allow_bare_domains`, `allow_subdomains` and `allow_glob_domains`.
            #[schemars(transform = Hint::Essential(1), transform = Meaning::ScopeDomains)]
            32 allowed_domains,
            /// If set, IP addresses must lie in these networks.
            #[schemars(transform = Meaning::ScopeNetworks)]
            33 allowed_ip_sans_cidr,
            /// Allowed URIs; `*` matches any text.
            #[schemars(transform = Meaning::Scope)]
            34 allowed_uri_sans,
            /// Allowed other names as `OID;UTF8:pattern`, or `*` for all.
            #[schemars(transform = Meaning::Scope)]
            35 allowed_other_sans,
            /// Allowed serial numbers in the subject; `*` matches any text.
            #[schemars(transform = Meaning::Scope)]
            36 allowed_serial_numbers,
            /// Allowed user IDs in the subject; `*` matches any text.
            #[schemars(transform = Meaning::Scope)]
            37 allowed_user_ids,
            /// What the common name may be: `email`, `hostname`, or `disabled` for anything.
            #[schemars(transform = Meaning::Other)]
            38 cn_validations = ["email", "hostname"],
            /// Key usages. Of the default three, a certificate gets those that fit its key.
            #[schemars(transform = Meaning::Other)]
            39 key_usage = ["DigitalSignature", "KeyAgreement", "KeyEncipherment"],
            /// Extended key usages, such as `TimeStamping`.
            #[schemars(transform = Meaning::Other)]
            40 ext_key_usage,
            /// Extended key usages as OIDs.
            #[schemars(transform = Meaning::Other)]
            41 ext_key_usage_oids,
            /// Policy OIDs, or a JSON list of objects with `oid`, `cps` and `notice`.
            #[schemars(transform = Meaning::Other)]
            42 policy_identifiers,
            /// The subject's countries.
            #[schemars(transform = Meaning::Other)]
            43 country,
            /// The subject's states or provinces.
            #[schemars(transform = Meaning::Other)]
            44 province,
            /// The subject's localities.
            #[schemars(transform = Meaning::Other)]
            45 locality,
            /// The subject's street addresses.
            #[schemars(transform = Meaning::Other)]
            46 street_address,
            /// The subject's postal codes.
            #[schemars(transform = Meaning::Other)]
            47 postal_code,
            /// The subject's organizations.
            #[schemars(transform = Meaning::Other)]
            48 organization,
            /// The subject's organizational units.
            #[schemars(transform = Meaning::Other)]
            49 ou,
        }
    }
}

impl Role {
    pub(crate) fn row(name: &str) -> String {
        format!("roles/{name}")
    }

    pub(crate) fn load(cx: &mut Context<'_>, name: &str) -> Result<Arc<Self>> {
        cx.cached(&Self::row(name), Ok)?.ok_or_else(|| invalid!("unknown role: {name}"))
    }

    /// Checks the settings and fills in those that depend on others. Returns warnings.
    pub(crate) fn normalize(&mut self) -> Result<Vec<String>> {
        let ttl_fits = self.max_ttl == 0 || self.ttl <= self.max_ttl;
        ensure!(ttl_fits, "\"ttl\" value must be less than \"max_ttl\" value");
        keys::hash(self.signature_bits)?;
        if self.issuer_ref.is_empty() {
            self.issuer_ref = Self::initial().issuer_ref;
        }
        if !matches!(&*self.key_type, "any" | "ed25519") && !self.is_p224() {
            self.key_bits = self.generated_key()?.bits().into();
        }
        if !self.not_after.is_empty() {
            fields::time(&self.not_after, "not_after")?;
        }
        self.latest_expiry()?;
        let is_source = matches!(&*self.serial_number_source, "" | "json" | "json-csr");
        ensure!(
            is_source,
            "serial_number_source must be json or json-csr, not \"{:.64}\"",
            self.serial_number_source
        );
        if self.cn_validations.is_empty() {
            self.cn_validations = Self::initial().cn_validations;
        }
        self.cn_validations.iter_mut().for_each(|kind| kind.make_ascii_lowercase());
        let are_kinds = self.cn_validations == ["disabled"]
            || self.cn_validations.iter().all(|kind| kind == "email" || kind == "hostname");
        ensure!(are_kinds, "cn_validations must be email, hostname or both, or only disabled");
        fields::networks(&self.allowed_ip_sans_cidr, "allowed_ip_sans_cidr")?;
        for pattern in self.allowed_other_sans.iter().filter(|pattern| *pattern != "*") {
            names::other_name(pattern, "allowed_other_sans")?;
        }
        self.extensions()?;
        self.check_policies()?;
        let mut warnings = self.warnings();
        // Terraform sends 2,048 with every key type.
        let has_bits = !matches!(self.key_bits, 0 | 2048);
        let is_unused = has_bits && matches!(&*self.key_type, "any" | "ed25519");
        warnings.extend(fields::no_effect([("key_bits", is_unused)], "key_type is not rsa or ec"));
        warnings.extend(self.unfit_usages(self.generated_key().ok()));
        if self.no_store && std::mem::take(&mut self.generate_lease) {
            warnings.push("generate_lease was turned off, because no_store is set".into());
        }
        Ok(warnings)
    }

    /// The type of the keys that `issue` generates.
    pub(crate) fn generated_key(&self) -> Result<KeyType> {
        keys::key_type(&self.key_type, if self.is_p224() { 256 } else { self.key_bits })
    }

    /// The cryptographic library lacks this curve, but `key_bits` is also a minimum for CSRs.
    fn is_p224(&self) -> bool {
        self.key_type == "ec" && self.key_bits == 224
    }

    /// The time in `not_after_bound`, if it is one.
    pub(crate) fn latest_expiry(&self) -> Result<Option<u64>> {
        match &*self.not_after_bound {
            "" | "permit" | "forbid" | "ttl-limited" => Ok(None),
            time => fields::time(time, "not_after_bound").map(Some).map_err(|_| {
                invalid!("not_after_bound must be permit, forbid, ttl-limited or an RFC 3339 time")
            }),
        }
    }

    /// What is doubtful about the certificates that the role describes.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let countries = self.country.iter().filter(|country| country.len() != 2).cloned();
        let countries = fields::enumerate(countries.collect());
        let countries = countries.map(|all| format!("country should be a two-letter code: {all}"));
        let curve = self.is_p224().then(|| "P-224 is not supported; the role uses P-256".into());
        self.unknown_usages().into_iter().chain(countries).chain(curve).collect()
    }

    pub(crate) fn backdating(&self) -> u64 {
        if self.not_before_duration == 0 { BACKDATING_SECONDS } else { self.not_before_duration }
    }

    pub(crate) fn subject(&self, names: &Names) -> Result<Name> {
        let attributes = [
            (oid::COUNTRY, &self.country[..]),
            (oid::PROVINCE, &self.province),
            (oid::LOCALITY, &self.locality),
            (oid::STREET_ADDRESS, &self.street_address),
            (oid::POSTAL_CODE, &self.postal_code),
            (oid::ORGANIZATION, &self.organization),
            (oid::ORGANIZATIONAL_UNIT, &self.ou),
            (oid::COMMON_NAME, std::slice::from_ref(&names.common_name)),
            (oid::SERIAL_NUMBER, std::slice::from_ref(&names.serial_number)),
        ];
        let user_ids = names.user_ids.chunks(1).map(|id| (oid::USER_ID, id));
        Name::new(attributes.into_iter().chain(user_ids)).field("subject")
    }
}

const BACKDATING_SECONDS: u64 = 30;
