//! Reads a mount for the checks, and collects their findings.

use std::collections::BTreeMap;

use conclave_sdk::{ErrorCode, Operation};
use conclave_x509::Certificate;
use serde_json::Value;

use crate::commands::pki::issuer::{Issuer, strings};
use crate::{Api, Failure};

pub(super) struct Survey {
    api: Api,
    mount: String,
    /// By their paths in the mount, such as `issuer/ID`.
    pub(super) issuers: BTreeMap<String, Certificate>,
    /// `None` if the request was denied.
    responses: BTreeMap<String, Option<Value>>,
    findings: Vec<Finding>,
}

pub(super) struct Finding {
    pub(super) status: Status,
    pub(super) endpoint: String,
    pub(super) message: String,
}

/// From informational upwards, the number is the exit code.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Status {
    NotApplicable = 0,
    Ok = 1,
    Informational = 2,
    Warning = 3,
    Critical = 4,
    InsufficientPermissions = 6,
}

impl Status {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::NotApplicable => "not_applicable",
            Self::Ok => "ok",
            Self::Informational => "informational",
            Self::Warning => "warning",
            Self::Critical => "critical",
            Self::InsufficientPermissions => "insufficient_permissions",
        }
    }
}

/// A path is relative to the mount, except for [`TUNE`].
impl Survey {
    /// Reads the issuers, which needs no token.
    pub(super) async fn start(api: Api, mount: String) -> Result<Self, Failure> {
        let list = api.list(&format!("{mount}/issuers")).await?.unwrap_or_default();
        let mut issuers = BTreeMap::new();
        for id in strings(&list.data["keys"]) {
            let issuer = Issuer::read(&api, &format!("{mount}/issuer/{id}/json")).await?;
            issuers.insert(format!("issuer/{id}"), issuer.certificate);
        }
        if issuers.is_empty() {
            return Err(Failure::local(format!("{mount} is not a PKI mount with an issuer")));
        }
        Ok(Self { api, mount, issuers, responses: BTreeMap::new(), findings: Vec::new() })
    }

    /// The data at a path, which is null if there is none. A denial is a finding, and `None`.
    pub(super) async fn read(&mut self, path: &str) -> Result<Option<Value>, Failure> {
        self.fetch(Operation::Read, path).await
    }

    /// Like [`Self::read`], for the keys under a path.
    pub(super) async fn list(&mut self, path: &str) -> Result<Option<Vec<String>>, Failure> {
        Ok(self.fetch(Operation::List, path).await?.map(|data| strings(&data["keys"])))
    }

    async fn fetch(&mut self, operation: Operation, path: &str) -> Result<Option<Value>, Failure> {
        if !self.responses.contains_key(path) {
            let data = match self.api.keys(operation, &self.full(path), &BTreeMap::new()).await {
                Ok(response) => Some(response.unwrap_or_default().data),
                Err(failure) if failure.code() == Some(ErrorCode::PermissionDenied) => None,
                Err(failure) => return Err(failure),
            };
            self.responses.insert(path.to_owned(), data);
        }
        let data = self.responses[path].clone();
        if data.is_none() {
            let verb = if operation == Operation::List { "list" } else { "read" };
            let message = format!("The check needs a token that may {verb} this path.");
            self.report(Status::InsufficientPermissions, path, &message);
        }
        Ok(data)
    }

    pub(super) fn report(&mut self, status: Status, path: &str, message: &str) {
        let (endpoint, message) = (format!("/{}", self.full(path)), message.to_owned());
        self.findings.push(Finding { status, endpoint, message });
    }

    /// Reports success if the check has found nothing else.
    pub(super) fn otherwise_ok(&mut self, path: &str, message: &str) {
        if self.findings.is_empty() {
            self.report(Status::Ok, path, message);
        }
    }

    pub(super) fn take_findings(&mut self) -> Vec<Finding> {
        std::mem::take(&mut self.findings)
    }

    pub(super) fn roots(&self) -> BTreeMap<String, Certificate> {
        self.issuers.clone().into_iter().filter(|(_, issuer)| issuer.is_self_signed()).collect()
    }

    fn full(&self, path: &str) -> String {
        format!("{}{}/{path}", if path == TUNE { "sys/mounts/" } else { "" }, self.mount)
    }
}

/// The mount's settings in `sys/mounts`.
pub(super) const TUNE: &str = "tune";
