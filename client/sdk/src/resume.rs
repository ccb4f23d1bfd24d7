//! Resuming a cluster that was imported from Vault.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Error, Operator};

/// Settings of [`Operator::resume_with`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ResumeOptions {
    /// Resume although a check fails.
    pub force: bool,
    /// Only run the checks.
    pub dry_run: bool,
    /// Only return warnings that describe what a resume does, without checks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub effects_only: bool,
    /// Begins or ends the trial period, in which root credentials and transit keys do not rotate.
    pub trial: Option<bool>,
    /// More URLs at which Vault must be down.
    pub vault_addresses: Vec<String>,
}

/// The checks of a resume, by path or address.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ResumeReport {
    /// The passwords that work, and the addresses at which Vault is down.
    pub passed: Vec<String>,
    /// The failures, with their causes.
    pub failed: BTreeMap<String, String>,
    /// What could not be checked, and why.
    pub unchecked: BTreeMap<String, String>,
    /// What to show the operator, including both lists of problems.
    pub warnings: Vec<String>,
}

impl Operator {
    /// Ends a pause. After an import, it fails if Vault still runs or a stored password is stale.
    pub async fn resume_with(&self, options: &ResumeOptions) -> Result<ResumeReport, Error> {
        // An older server would ignore the options and resume. It lacks this route.
        let is_preview = options.dry_run || options.effects_only;
        let path = if is_preview { "sys/resume-check" } else { "sys/resume" };
        let response = self.client.write(path, options).await?;
        let report = if response.data.is_empty() { None } else { response.parse()? };
        Ok(ResumeReport { warnings: response.warnings, ..report.unwrap_or_default() })
    }
}
