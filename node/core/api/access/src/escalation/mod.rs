//! Privilege escalation: the requests with which a subject could obtain access that it lacks, or
//! escape a condition.

mod admin_paths;
mod combination;
mod control;
mod delegation;
mod deletion;
mod issuers;
mod lifting;

use std::collections::BTreeMap;

use conclave_budget::Charge;
use conclave_kernel::Error;
use serde_json::Value;

use crate::grant::Grant;
use crate::reader::Reader;

pub(crate) use admin_paths::{Actor, AdminPaths};
pub(crate) use deletion::Deletions;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Method {
    WritePolicy,
    DeletePolicy,
    CreateToken,
    AssumeRole,
    IssueCertificate,
    WriteRole,
    WriteEntity,
    DeleteEntity,
    WriteGroup,
    DeleteGroup,
    ConfigureAuth,
    MoveMount,
    RestoreDeleted,
}

impl Method {
    /// Returns `grant`, the JSON of a grant, with the name and description of this escalation
    /// method added.
    pub(crate) fn view(self, mut grant: Value) -> Value {
        let role = grant["role"].as_str();
        let (name, description) = match self {
            Self::WritePolicy if role.is_some() => ("write_policy", "write a policy"),
            Self::WritePolicy => ("write_policy", "rewrite a policy that it has"),
            Self::DeletePolicy if role.is_some() => ("delete_policy", "delete a policy"),
            Self::DeleteEntity if role.is_some() => ("delete_entity", "delete an entity or alias"),
            Self::DeleteGroup if role.is_some() => ("delete_group", "delete a group or membership"),
            Self::DeletePolicy => ("delete_policy", "delete the policy that restricts it"),
            Self::CreateToken => ("create_token", "create a token with any policy"),
            Self::AssumeRole => ("assume_role", "obtain a role's or user's credentials"),
            Self::IssueCertificate => ("issue_certificate", "issue a certificate"),
            Self::WriteRole => ("write_role", "set a role's or user's policies"),
            Self::WriteEntity => ("write_entity", "set an entity's policies or aliases"),
            Self::DeleteEntity => ("delete_entity", "delete the entity or alias that restricts it"),
            Self::WriteGroup => ("write_group", "set a group's policies or members"),
            Self::DeleteGroup => ("delete_group", "delete or leave the group that restricts it"),
            Self::ConfigureAuth => ("configure_auth", "enable or configure an auth method"),
            Self::MoveMount => ("move_mount", "move a mount to a path that it may use"),
            Self::RestoreDeleted => ("restore_deleted", "restore a deleted identity or policy"),
        };
        let next = role.map(|role| format!(", then use {role}")).unwrap_or_default();
        grant["method"] = name.into();
        grant["description"] = [description, &next].concat().into();
        grant
    }

    fn deletes(self) -> bool {
        matches!(self, Self::DeletePolicy | Self::DeleteEntity | Self::DeleteGroup)
    }
}

/// The least restricted example of each method that is open to a subject.
pub(crate) struct Escalations {
    pub(crate) grants: BTreeMap<Method, Grant>,
    pub(crate) memory: Charge,
}

impl Escalations {
    pub(crate) fn new(reader: &Reader<'_>) -> Result<Self, Error> {
        Ok(Self { grants: BTreeMap::new(), memory: reader.memory.part(0)? })
    }

    fn insert(&mut self, method: Method, grant: Grant) -> Result<(), Error> {
        grant.keep_if_best(&mut self.grants, method, &mut self.memory)
    }

    /// Returns whether an unconditional grant for the escalation method was found, so that no
    /// further search can improve on it.
    fn is_settled(&self, method: Method) -> bool {
        self.grants.get(&method).is_some_and(Grant::is_unconditional)
    }
}
