//! A caller's CSR, and the warnings about what a certificate does not take from it.

use std::collections::BTreeSet;

use conclave_x509::{AnyOid, Certificate, CertificateRequest, Extension, Oid, OtherName};
use conclave_x509::{extension, oid, pem};

use super::names::{alternatives_of, by_field};
use crate::error::{Cause, Result, ensure};
use crate::fields::enumerate;

pub(crate) struct SentCsr {
    pub(crate) csr: CertificateRequest,
    unused_blocks: Option<String>,
}

impl SentCsr {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let csr = CertificateRequest::from_pem(text).field("csr")?;
        let fits = csr.extensions.len() + csr.other_extensions.len() <= EXTENSIONS_MAX;
        ensure!(fits, "csr has more than {EXTENSIONS_MAX} extensions");
        let unused_blocks = pem::unused("csr", text, "CERTIFICATE REQUEST", 1);
        Ok(Self { csr, unused_blocks })
    }

    /// Compares the CSR with the finished certificate, so that no route can drop a part unnoticed.
    pub(crate) fn omissions(&self, certificate: &Certificate) -> Vec<String> {
        let parts = [
            ("subject attributes", self.omitted_attributes(certificate)),
            ("alternative names", self.omitted_names(certificate)),
            ("extensions", self.omitted_extensions(certificate)),
        ];
        let warnings = parts.into_iter().filter_map(|(part, omitted)| {
            Some(format!("these {part} of the CSR were not copied: {}", enumerate(omitted)?))
        });
        warnings.chain(self.unused_blocks.clone()).collect()
    }

    fn omitted_attributes(&self, certificate: &Certificate) -> Vec<String> {
        let present = BTreeSet::from_iter(certificate.subject.attributes());
        let mut omitted = self.csr.subject.attributes();
        omitted.retain(|one| !one.1.is_empty() && !present.contains(one));
        omitted.iter().map(|(id, value)| format!("{}={value}", label(id))).collect()
    }

    fn omitted_names(&self, certificate: &Certificate) -> Vec<String> {
        let CertificateRequest { alt_names, extensions, .. } = &self.csr;
        let asked = by_field(alt_names, &OtherName::all(extensions).unwrap_or_default());
        let present = alternatives_of(certificate);
        let mut omitted = Vec::from_iter(asked.difference(&present).map(|(_, name)| name.clone()));
        if certificate.alt_names().unwrap_or_default().unsupported < alt_names.unsupported {
            omitted.push("names of other kinds".into());
        }
        omitted
    }

    fn omitted_extensions(&self, certificate: &Certificate) -> Vec<String> {
        let omitted = self.csr.extensions.iter().filter(|one| !self.is_met(one, certificate));
        let mut ids = Vec::from_iter(omitted.map(|one| AnyOid::from(one.extn_id)));
        // These are copied together or not at all.
        let lacks_others = || certificate.other_extensions().unwrap_or_default().is_empty();
        if !self.csr.other_extensions.is_empty() && lacks_others() {
            ids.extend(self.csr.other_extensions.iter().map(|one| one.id.clone()));
        }
        ids.iter().map(label).collect()
    }

    fn is_met(&self, asked: &Extension, certificate: &Certificate) -> bool {
        let CertificateRequest { extensions, key_usage, is_ca, .. } = &self.csr;
        match asked.extn_id {
            oid::SUBJECT_ALT_NAME => true,
            oid::KEY_USAGE => certificate.key_usage().unwrap_or(0) & key_usage == *key_usage,
            oid::EXTENDED_KEY_USAGE => {
                let present = BTreeSet::from_iter(extension::purposes(&certificate.extensions));
                extension::purposes(extensions).iter().all(|purpose| present.contains(purpose))
            }
            oid::BASIC_CONSTRAINTS => {
                let length = extension::path_length(extensions);
                *is_ca == certificate.is_ca()
                    && (length.is_none() || length == certificate.max_path_length())
            }
            id => certificate.extension(id).is_some_and(|own| own.extn_value == asked.extn_value),
        }
    }
}

fn label(id: &AnyOid) -> String {
    let known = LABELS.iter().find(|(known, _)| Some(*known) == id.to_oid());
    known.map_or_else(|| id.to_string(), |(_, label)| (*label).to_owned())
}

const EXTENSIONS_MAX: usize = 1000;

/// As OpenSSL's options name them.
const LABELS: [(Oid, &str); 18] = [
    (oid::COMMON_NAME, "CN"),
    (oid::COUNTRY, "C"),
    (oid::PROVINCE, "ST"),
    (oid::LOCALITY, "L"),
    (oid::ORGANIZATION, "O"),
    (oid::ORGANIZATIONAL_UNIT, "OU"),
    (oid::DOMAIN_COMPONENT, "DC"),
    (oid::USER_ID, "UID"),
    (oid::SERIAL_NUMBER, "serialNumber"),
    (oid::EMAIL_ADDRESS, "emailAddress"),
    (oid::BASIC_CONSTRAINTS, "basicConstraints"),
    (oid::KEY_USAGE, "keyUsage"),
    (oid::EXTENDED_KEY_USAGE, "extendedKeyUsage"),
    (oid::CERTIFICATE_POLICIES, "certificatePolicies"),
    (oid::NAME_CONSTRAINTS, "nameConstraints"),
    (oid::CRL_DISTRIBUTION_POINTS, "crlDistributionPoints"),
    (oid::AUTHORITY_INFO_ACCESS, "authorityInfoAccess"),
    (oid::SUBJECT_KEY_ID, "subjectKeyIdentifier"),
];
