//! Bounds the work of one login. Its caller is anonymous, and without a role name every role is tried.

use conclave_mount::EngineError;
use conclave_x509::{Certificate, oid};

use crate::roles::RoleRecord;

/// Each attempt checks one signature for each presented certificate at most, and usually only one.
const ATTEMPTS_MAX: usize = 100;

/// Roughly the bytes that are parsed and compared.
const COST_MAX: usize = 256 << 20;

#[derive(Default)]
pub(crate) struct Budget {
    attempts: usize,
    cost: usize,
}

impl Budget {
    /// Accounts for parsing `role` and matching `leaf` against its constraints.
    pub(crate) fn add_role(
        &mut self,
        role: &RoleRecord,
        leaf: &Certificate,
    ) -> Result<(), EngineError> {
        let lists = [
            &role.allowed_names,
            &role.allowed_common_names,
            &role.allowed_dns_sans,
            &role.allowed_email_sans,
            &role.allowed_uri_sans,
            &role.allowed_organizations,
            &role.allowed_organizational_units,
            &role.required_extensions,
            &role.allowed_metadata_extensions,
        ];
        let passes: usize = lists.into_iter().flatten().map(|glob| 1 + glob.len() / 8).sum();
        let parsed = role.certificate.len() + role.ocsp_ca_certificates.len();
        self.cost += (passes + 1) * leaf.der.len() + 4 * parsed;
        self.check()
    }

    /// Accounts for validating `chain`. Returns false if that would cost too much.
    pub(crate) fn add_chain(&mut self, chain: &[&Certificate]) -> bool {
        let bytes: usize = chain.iter().map(|certificate| certificate.der.len()).sum();
        let constraints = chain.iter().filter_map(|ca| ca.extension(oid::NAME_CONSTRAINTS));
        let subtrees: usize = constraints.map(|one| 1 + one.extn_value.as_bytes().len() / 16).sum();
        self.cost += (subtrees + 16) * bytes;
        self.cost <= COST_MAX
    }

    /// Accounts for trying one CA. Returns false once too many have been tried.
    pub(crate) fn attempt(&mut self) -> bool {
        self.attempts += 1;
        self.attempts <= ATTEMPTS_MAX
    }

    /// Fails if work was skipped, because the chain may then be incomplete.
    pub(crate) fn check(&self) -> Result<(), EngineError> {
        if self.cost > COST_MAX {
            return Err(EngineError::invalid(
                "matching the client certificate against the roles is too costly; specify the \
                 role's 'name', or shorten its lists",
            ));
        }
        if self.attempts <= ATTEMPTS_MAX {
            return Ok(());
        }
        Err(EngineError::invalid(format!(
            "more than {ATTEMPTS_MAX} trusted CAs have the name of the client certificate's issuer; \
             specify the role's 'name', or remove unused CAs"
        )))
    }
}
