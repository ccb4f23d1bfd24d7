//! From a request to a signed certificate. Leaves, CAs and ACME orders all go through [`Draft`].

mod csr;
pub(crate) mod keys;
mod lifetime;
pub(crate) mod names;
mod output;

use conclave_mount::Context;
use conclave_x509::internal::{Signatory, Unsigned};
use conclave_x509::{AnyExtension, Certificate, Extension, Name, OtherName, PublicKey};
use conclave_x509::{CertificateTemplate, Serial, extension, oid};

pub(crate) use csr::SentCsr;
pub(crate) use lifetime::Lifetime;
pub(crate) use names::{NameFields, Names};
pub(crate) use output::{ExportedKey, Format, Issued, Output};

use crate::catalog::{Ca, unknown_critical_extensions};
use crate::error::{Cause, Result, ensure, invalid};
use crate::fields::{now, rfc3339};
use crate::role::Role;

/// A certificate without its key and signature. Its names have been authorized by the caller.
pub(crate) struct Draft<'a> {
    pub(crate) subject: Name,
    pub(crate) not_after: u64,
    pub(crate) warnings: Vec<String>,
    role: &'a Role,
    serial: Serial,
    now: u64,
    extensions: Vec<Extension>,
    other_extensions: Vec<AnyExtension>,
}

/// What an issuer with the default `leaf_not_after_behavior` does if a certificate would outlive it.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Overrun {
    Reject,
    Truncate,
}

impl<'a> Draft<'a> {
    pub(crate) fn new(
        cx: &Context<'_>,
        role: &'a Role,
        names: &Names,
        lifetime: &Lifetime,
    ) -> Result<Self> {
        let (now, subject) = (now(cx), role.subject(names)?);
        let (not_after, warning) = lifetime.end(cx, now, role)?;
        let is_in_bound = role.latest_expiry()?.is_none_or(|latest| not_after <= latest);
        ensure!(is_in_bound, "the certificate would outlast the role's not_after_bound");
        let mut extensions = role.extensions()?;
        extensions.extend(names.extension(&subject)?);
        // 158 random bits, in a positive integer of exactly 20 bytes.
        let mut serial: [u8; 20] = cx.random();
        serial[0] = serial[0] & 0x3f | 0x40;
        let (serial, warnings) = (Serial::new(&serial), names.warnings.iter().cloned());
        let (warnings, other_extensions) = (warnings.chain(warning).collect(), Vec::new());
        Ok(Self { subject, not_after, warnings, role, serial, now, extensions, other_extensions })
    }

    /// Adds extensions, and replaces those of the same type.
    pub(crate) fn set(&mut self, extensions: impl IntoIterator<Item = Extension>) {
        let new = Vec::from_iter(extensions);
        self.extensions.retain(|old| new.iter().all(|new| new.extn_id != old.extn_id));
        self.extensions.extend(new);
    }

    /// Takes the CSR's subject and extensions, except a claim to be a CA, and adds `other_sans`.
    pub(crate) fn copy(&mut self, sent: &SentCsr, fields: &NameFields) -> Result<()> {
        let csr = &sent.csr;
        // Go, unlike other verifiers, cannot even parse a certificate with a malformed URI.
        csr.alt_names.uris.iter().try_for_each(|uri| names::checked_uri(uri).map(drop))?;
        let malformed = names::check_host_names(&csr.alt_names).err();
        self.warnings.extend(malformed.map(|error| error.message));

        self.subject = csr.subject.clone();
        self.other_extensions.clone_from(&csr.other_extensions);
        let claims_ca = |one: &Extension| csr.is_ca && one.extn_id == oid::BASIC_CONSTRAINTS;
        self.set(csr.extensions.iter().filter(|one| !claims_ca(one)).cloned());
        let others = fields.other_names()?;
        self.set(OtherName::prepend(&others, &csr.extensions, &csr.subject).field("csr")?);
        Ok(())
    }

    /// Applies the issuer's `leaf_not_after_behavior`.
    pub(crate) fn limit_to(&mut self, ca: &Ca, overrun: Overrun) -> Result<()> {
        let end = ca.certificate().not_after;
        match (&*ca.issuer.record.settings.leaf_not_after_behavior, overrun) {
            _ if self.not_after <= end => Ok(()),
            ("permit", _) => Ok(()),
            ("truncate", _) | ("err", Overrun::Truncate) if end > self.now => {
                self.not_after = end;
                self.warnings.push("the expiry time was truncated to the issuer's".into());
                Ok(())
            }
            _ => Err(invalid!(
                "cannot satisfy request, as TTL would result in notAfter of {} that is beyond the \
                 expiration of the CA certificate at {}",
                rfc3339(self.not_after),
                rfc3339(end)
            )),
        }
    }

    /// Returns the certificate and the warnings.
    pub(crate) async fn sign(
        mut self,
        cx: &mut Context<'_>,
        key: &PublicKey,
        ca: &Ca,
    ) -> Result<(Certificate, Vec<String>)> {
        self.place_below(ca)?;
        self.sign_placed(cx, key, ca).await
    }

    /// Checks the draft against the issuer's chain, and adds the extensions that refer to the issuer.
    pub(crate) fn place_below(&mut self, ca: &Ca) -> Result<()> {
        self.warnings.extend(ca.issuer.check_path()?);
        self.warnings.extend(ca.issuer.check_names(&self.subject, &self.extensions)?);
        self.warnings.extend(ca.issuer.usage_warnings(&self.extensions));
        if !ca.issuer.record.settings.disable_critical_extension_checks {
            self.warnings.extend(unknown_critical_extensions(&self.subject, &self.extensions));
        }
        self.set([ca.authority_key_id()?]);
        self.set(ca.issuer.urls.clone()?);
        Ok(())
    }

    /// The rest of [`sign`](Self::sign).
    pub(crate) async fn sign_placed(
        mut self,
        cx: &mut Context<'_>,
        key: &PublicKey,
        ca: &Ca,
    ) -> Result<(Certificate, Vec<String>)> {
        let algorithm = keys::algorithm(ca.key.key_type(), self.role)?;
        let mut warnings = std::mem::take(&mut self.warnings);
        let certificate = ca.sign(cx, algorithm, |signer| self.encode(key, signer, &mut warnings));
        Ok((certificate.await?, warnings))
    }

    /// Adds its remaining warnings to `warnings`.
    pub(crate) fn encode(
        self,
        key: &PublicKey,
        signer: &Signatory<'_>,
        warnings: &mut Vec<String>,
    ) -> Result<Unsigned<Certificate>> {
        let Self { subject, not_after, role, serial, now, mut extensions, .. } = self;
        warnings.extend(self.warnings);
        warnings.extend(keys::overridden_choices(signer.algorithm, role));
        let has = |id| extensions.iter().any(|extension| extension.extn_id == id);
        let is_named = !subject.as_bytes().is_empty() || has(oid::SUBJECT_ALT_NAME);
        ensure!(is_named, "a certificate needs a common_name, a subject or an alternative name");
        let defaults = [
            extension::key_usage(role.key_usage_for(key.key_type())).internal()?,
            Some(extension::subject_key_id(&key.id()).internal()?),
        ];
        let missing =
            Vec::from_iter(defaults.into_iter().flatten().filter(|one| !has(one.extn_id)));
        extensions.extend(missing);
        let (not_before, public_key) = (now.saturating_sub(role.backdating()), key.clone());
        let validity = not_before..=not_after;
        let mut template =
            CertificateTemplate::new(serial, subject, validity, public_key, extensions);
        template.other_extensions = self.other_extensions;
        signer.certificate(template).internal()
    }
}
