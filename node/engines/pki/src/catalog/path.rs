//! Whether verifiers will accept what an issuer signs, by the path validator's [`rules`].
//!
//! Checking here reports the cause before a certificate is deployed. An issuer's *path* is the
//! issuer and the CAs above it, as far as a verifier has no choice of parent.

use conclave_x509::path::{Fault, rules};
use conclave_x509::{AltNames, AnyOid, Certificate, Extension, Name, extension, oid};

use super::Issuer;
use crate::error::{Cause, Result, invalid};
use crate::fields::enumerate;
use crate::syntax::is_host_name;

/// A reason for verifiers to reject every certificate of an issuer.
pub(super) struct Defect {
    message: String,
    /// Whether all verifiers do, so that the issuer must not sign.
    is_fatal: bool,
}

impl Issuer {
    /// Fails if no verifier would accept the issuer's certificates, and warns if some would not.
    pub(crate) fn check_path(&self) -> Result<Vec<String>> {
        match self.defects().iter().find(|defect| defect.is_fatal) {
            Some(defect) => Err(invalid!("{}", defect.message)),
            None => Ok(self.path_warnings()),
        }
    }

    pub(crate) fn path_warnings(&self) -> Vec<String> {
        self.defects().iter().map(|defect| defect.message.clone()).collect()
    }

    /// Checks the names of a new certificate against the path's name constraints.
    pub(crate) fn check_names(
        &self,
        subject: &Name,
        extensions: &[Extension],
    ) -> Result<Option<String>> {
        if self.constraining(0).next().is_none() {
            return Ok(None);
        }
        let (subject, extensions) = (subject.clone(), extensions.to_vec());
        let mut planned = Certificate { subject, extensions, ..self.own.certificate.clone() };
        // Without alternative names, clients take the common name for the host.
        let name = planned.subject.common_name();
        let is_host = name.contains('.') && is_host_name(&name) && !planned.is_ca();
        if is_host && planned.extension(oid::SUBJECT_ALT_NAME).is_none() {
            let names = AltNames { dns: vec![name], ..AltNames::default() };
            planned.extensions.extend(names.to_extension(&planned.subject).internal()?);
        }
        for ca in self.constraining(0) {
            ca.check_name_constraints_as_go(&planned).map_err(|error| invalid!("{error}"))?;
        }
        let mut strict = self.constraining(0).map(|ca| ca.check_name_constraints(&planned));
        let error = strict.find_map(|verdict| verdict.err());
        Ok(error
            .map(|error| format!("OpenSSL and certificate login reject the certificate: {error}")))
    }

    /// Warns if the path rules out a purpose of a new certificate, or requires a policy that it lacks.
    pub(crate) fn usage_warnings(&self, extensions: &[Extension]) -> Vec<String> {
        let requested = extension::purposes(extensions);
        let by_purpose = self.path().filter(|_| !requested.is_empty()).find_map(|ca| {
            let allows = rules::allowed_purposes(ca).ok()?;
            let denied = requested.iter().filter(|id| !allows(id));
            let (ids, name) = (enumerate(denied.map(AnyOid::to_string).collect())?, &ca.subject);
            Some(format!("most verifiers reject the extended key usage {ids}, which {name} lacks"))
        });
        let has_policy = extensions.iter().any(|one| one.extn_id == oid::CERTIFICATE_POLICIES);
        let mut cas = self.path().zip(1..).filter(|_| !has_policy);
        let by_policy = cas.find(|(ca, below)| requires_policy(ca, *below)).map(|(ca, _)| {
            format!("{} requires a certificate policy; set 'policy_identifiers'", ca.subject)
        });
        by_purpose.into_iter().chain(by_policy).collect()
    }

    /// The first CA whose path length is exceeded if `added` more CAs follow the issuer.
    pub(crate) fn exceeded_path_length(&self, added: u64) -> Option<&Certificate> {
        let cas = self.path().filter(|_| !self.record.settings.disable_path_length_checks);
        rules::exceeded_path_length(cas, added, |ca| !is_self_issued(ca)).map(|(ca, _)| ca)
    }

    fn defects(&self) -> &[Defect] {
        self.defects.get_or_init(|| {
            let fatal = self.fatal_defects().into_iter().map(|cause| Defect {
                message: format!(
                    "issuer {} cannot issue valid certificates: {cause}",
                    self.record.id
                ),
                is_fatal: true,
            });
            let others = self.lesser_defects().into_iter();
            fatal.chain(others.map(|message| Defect { message, is_fatal: false })).collect()
        })
    }

    fn fatal_defects(&self) -> Vec<String> {
        let (own, mut causes) = (&self.own.certificate, Vec::new());
        if !may_sign(own) {
            causes.push("its key usage lacks CertSign".into());
        }
        if let Some(ca) = self.exceeded_path_length(0) {
            let name = &ca.subject;
            causes
                .push(format!("it exceeds the path length of {name} (disable_path_length_checks)"));
        }
        let above = self.constraining(1).filter(|_| !is_self_issued(own));
        let violations = above.filter_map(|ca| ca.check_name_constraints_as_go(own).err());
        causes.extend(violations.map(|error| format!("{error} (disable_name_constraint_checks)")));
        causes
    }

    fn lesser_defects(&self) -> Vec<String> {
        let (settings, mut messages) = (&self.record.settings, Vec::new());
        for ca in self.path().skip(1).filter(|ca| !may_sign(ca)) {
            messages.push(format!("the key usage of {} lacks CertSign", ca.subject));
        }
        for ca in self.path().filter(|_| !settings.disable_critical_extension_checks) {
            messages.extend(unknown_critical_extensions(&ca.subject, &ca.extensions));
        }
        let chain = Vec::from_iter(self.chain.iter().map(|link| &link.certificate));
        let is_checked = !settings.manual_chain.is_empty() && !settings.disable_name_checks;
        for (index, ca) in chain.iter().enumerate().skip(1).filter(|_| is_checked) {
            if !chain[..index].iter().any(|child| child.issuer.matches(&ca.subject)) {
                let name = &ca.subject;
                messages.push(format!(
                    "{name} did not issue any certificate before it in manual_chain \
                     (disable_name_checks)"
                ));
            }
        }
        messages
    }

    fn path(&self) -> impl Iterator<Item = &Certificate> {
        self.path.iter().map(|link| &link.certificate)
    }

    /// The CAs with name constraints, without the first `skipped` of the path.
    fn constraining(&self, skipped: usize) -> impl Iterator<Item = &Certificate> {
        let is_checked = !self.record.settings.disable_name_constraint_checks;
        let constrains =
            move |ca: &&Certificate| is_checked && ca.extension(oid::NAME_CONSTRAINTS).is_some();
        self.path().skip(skipped).filter(constrains).take(CONSTRAINING_MAX)
    }
}

/// Only a warning, because the intended verifiers may know the extensions.
pub(crate) fn unknown_critical_extensions(name: &Name, extensions: &[Extension]) -> Option<String> {
    let unknown = extensions.iter().filter(|one| one.critical && !rules::is_processed(one.extn_id));
    let ids = enumerate(unknown.map(|one| one.extn_id.to_string()).collect())?;
    Some(format!(
        "most verifiers reject the critical extension {ids} of {name} \
         (disable_critical_extension_checks)"
    ))
}

fn may_sign(ca: &Certificate) -> bool {
    rules::check_key_usage(ca) != Err(Fault::KeyUsage)
}

/// Whether a path with `below` certificates after `ca` needs a policy. Verifiers ignore a root's
/// policy constraints.
fn requires_policy(ca: &Certificate, below: usize) -> bool {
    rules::requires_policy(ca, below) && !is_self_issued(ca)
}

fn is_self_issued(ca: &Certificate) -> bool {
    ca.subject.matches(&ca.issuer)
}

/// Bounds the comparisons for one certificate. Verifiers still enforce the constraints further up.
const CONSTRAINING_MAX: usize = 10;
