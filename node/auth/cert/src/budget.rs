//! Bounds the work of one login. Its caller is anonymous, and without a role name every role is tried.

use conclave_mount::EngineError;
use conclave_x509::Certificate;
use conclave_x509::path::{Budget, Limit};

use crate::roles::RoleRecord;

/// Accounts for parsing `role` and matching `leaf` against its constraints.
pub(crate) fn add_role(
    budget: &mut Budget,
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
    budget.add_cost((passes + 1) * leaf.der.len() + 4 * parsed);
    check(budget)
}

/// Fails if work was skipped, because the chain may then be incomplete.
pub(crate) fn check(budget: &Budget) -> Result<(), EngineError> {
    match budget.exceeded() {
        None => Ok(()),
        Some(Limit::Anchors(limit)) => Err(EngineError::invalid(format!(
            "more than {limit} trusted CAs have the name of the client certificate's issuer; \
             specify the role's 'name', or remove unused CAs"
        ))),
        Some(_) => Err(EngineError::invalid(
            "matching the client certificate against the roles is too costly; specify the \
             role's 'name', or shorten its lists",
        )),
    }
}
