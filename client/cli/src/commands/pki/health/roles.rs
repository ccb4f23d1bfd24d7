//! The checks of roles.

use serde_json::Value;

use super::settings::Settings;
use super::survey::{Status, Survey};
use crate::Failure;
use crate::commands::pki::issuer::strings;

pub(super) async fn localhost(survey: &mut Survey) -> Result<(), Failure> {
    let message = "The role allows localhost besides its allowed_domains. Set allow_localhost=false, \
                   and list localhost as a domain if you need it.";
    check(survey, (Status::Warning, message), |_, role| {
        role["allow_localhost"] == true && !strings(&role["allowed_domains"]).is_empty()
    })
    .await
}

pub(super) async fn glob_wildcards(survey: &mut Survey) -> Result<(), Failure> {
    let message = "A glob in the role's allowed_domains also matches wildcard names. Set \
                   allow_wildcard_certificates=false, or use two roles.";
    check(survey, (Status::Warning, message), |_, role| {
        role["allow_wildcard_certificates"] == true
            && role["allow_glob_domains"] == true
            && strings(&role["allowed_domains"]).iter().any(|domain| domain.contains('*'))
    })
    .await
}

pub(super) async fn storage(survey: &mut Survey, settings: &Settings) -> Result<(), Failure> {
    let allowed = settings.list("allowed_roles")?;
    if survey.list("roles").await?.is_none() {
        return Ok(());
    }
    let is_batched = survey.read("config/crl").await?.is_some_and(|it| it["auto_rebuild"] == true);
    let status = if is_batched { Status::Informational } else { Status::Warning };
    let message = "The role stores every certificate. If it issues many, set no_store=true on the \
                   role and auto_rebuild=true on config/crl.";
    check(survey, (status, message), |name, role| {
        role["no_store"] == false && !allowed.contains(name)
    })
    .await
}

/// Reports each role that has the flaw.
async fn check(
    survey: &mut Survey,
    (status, message): (Status, &str),
    has_flaw: impl Fn(&String, &Value) -> bool,
) -> Result<(), Failure> {
    let names = survey.list("roles").await?.unwrap_or_default();
    for name in &names {
        let path = format!("roles/{name}");
        if survey.read(&path).await?.is_some_and(|role| has_flaw(name, &role)) {
            survey.report(status, &path, message);
        }
    }
    if !names.is_empty() {
        survey.otherwise_ok("roles", "All roles pass.");
    }
    Ok(())
}
