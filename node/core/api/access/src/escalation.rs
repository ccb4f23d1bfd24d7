//! Privilege escalation: the writes with which a subject could obtain access that it lacks.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_budget::Charge;
use conclave_kernel::Error;
use conclave_kernel::mounts::MountTable;
use conclave_kernel::namespaces::NamespaceRecord;
use conclave_mount::Operation;
use conclave_policy::{Acl, Capability, weight};
use serde_json::Value;

use crate::evaluator::Caller;
use crate::grant::Grant;
use crate::pattern::{self, OTHER_NAME, intersect};
use crate::probe::Probe;
use crate::reader::Reader;
use crate::roles::{self, TOKEN_ROLES};
use crate::subject::{Kind, Subject};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Method {
    WritePolicy,
    DeletePolicy,
    CreateToken,
    AssumeRole,
    WriteRole,
    WriteEntity,
    WriteGroup,
    ConfigureAuth,
    MoveMount,
}

impl Method {
    /// Adds the method to the view of the grant that permits it.
    pub(crate) fn view(self, mut grant: Value) -> Value {
        let (name, description) = match self {
            Self::WritePolicy => ("write_policy", "rewrite a policy that it has"),
            Self::DeletePolicy => ("delete_policy", "delete the policy that restricts it"),
            Self::CreateToken => ("create_token", "create a token with any policy"),
            Self::AssumeRole => ("assume_role", "obtain a role's or user's credentials"),
            Self::WriteRole => ("write_role", "set a role's or user's policies"),
            Self::WriteEntity => ("write_entity", "set an entity's policies or aliases"),
            Self::WriteGroup => ("write_group", "set a group's policies or members"),
            Self::ConfigureAuth => ("configure_auth", "enable or configure an auth method"),
            Self::MoveMount => ("move_mount", "move a mount to a path that it may use"),
        };
        grant["method"] = name.into();
        grant["description"] = description.into();
        grant
    }
}

/// One example of each method that is open to a subject.
pub(crate) struct Escalations {
    pub(crate) grants: BTreeMap<Method, Grant>,
    pub(crate) memory: Charge,
}

impl Escalations {
    pub(crate) fn new(reader: &Reader<'_>) -> Result<Self, Error> {
        Ok(Self { grants: BTreeMap::new(), memory: reader.memory.part(0)? })
    }

    pub(crate) fn insert(&mut self, method: Method, grant: Grant) -> Result<(), Error> {
        self.grants.insert(method, grant);
        self.memory.set(self.grants.values().map(Grant::weight).sum())
    }
}

/// Which of a pattern's paths lead to access.
#[derive(Clone, Copy)]
enum Names {
    Any,
    /// Those of the subject's own policies or entity.
    Own,
    /// Those of the roles that were passed to [`AdminPaths::add_roles`].
    Roles,
}

/// The paths of one namespace that control access.
pub(crate) struct AdminPaths {
    pub(crate) namespace: Arc<NamespaceRecord>,
    mounts: Arc<MountTable>,
    patterns: Vec<(String, Method, Names)>,
    /// The paths that issue the credentials of roles, by their lower-case form. Roles that are
    /// closer to access are in earlier maps, so that examples name them.
    credentials: Vec<BTreeMap<String, String>>,
}

impl AdminPaths {
    /// The reader must be in `namespace`.
    pub(crate) fn load(
        reader: &mut Reader<'_>,
        namespace: Arc<NamespaceRecord>,
    ) -> Result<Self, Error> {
        let mounts = reader.kernel.mounts.at(&mut reader.tx)?;
        let mut patterns: Vec<_> =
            SYSTEM.map(|(path, method, names)| (path.to_owned(), method, names)).into();
        for mount in mounts.mounts().filter(|mount| mount.is_auth()) {
            let mut add = |path: &str, method, names| {
                if roles::serves(reader, mount, Operation::Write, path) {
                    patterns.push(([mount.path.as_str(), path].concat(), method, names));
                }
            };
            for path in ["config", "config/client", "config/certificate/+"] {
                add(path, Method::ConfigureAuth, Names::Any);
            }
            if mount.kind == "userpass" {
                add("users/+", Method::AssumeRole, Names::Roles);
            }
            for directory in roles::DIRECTORIES {
                add(&format!("{directory}+"), Method::WriteRole, Names::Any);
                add(&format!("{directory}+/policies"), Method::WriteRole, Names::Any);
                for suffix in CREDENTIALS {
                    add(&format!("{directory}+/{suffix}"), Method::AssumeRole, Names::Roles);
                }
            }
        }
        reader.charge(patterns.iter().map(|(path, ..)| weight::of_strings(&[path])).sum())?;
        Ok(Self { namespace, mounts, patterns, credentials: Vec::new() })
    }

    pub(crate) fn patterns(&self) -> impl Iterator<Item = &str> {
        self.patterns.iter().map(|(pattern, ..)| pattern.as_str())
    }

    /// Records that the credentials of these roles lead to access.
    pub(crate) async fn add_roles(
        &mut self,
        reader: &mut Reader<'_>,
        roles: &[Subject],
    ) -> Result<(), Error> {
        let mut credentials = BTreeMap::new();
        for role in roles {
            reader.step().await?;
            let paths = self.credential_paths(reader, role);
            reader.charge(2 * weight::of_strings(&paths))?;
            credentials.extend(paths.into_iter().map(|path| (path.to_lowercase(), path)));
        }
        self.credentials.push(credentials);
        Ok(())
    }

    fn credential_paths(&self, reader: &Reader<'_>, role: &Subject) -> Vec<String> {
        let mut paths = Vec::from_iter(
            role.id.strip_prefix(TOKEN_ROLES).map(|name| format!("auth/token/create/{name}")),
        );
        if let Some(mount) = self.mounts.find(&role.id).filter(|_| role.kind == Kind::Role) {
            paths.extend(CREDENTIALS.map(|suffix| format!("{}/{suffix}", role.id)));
            paths.extend((mount.kind == "userpass").then(|| role.id.clone()));
            paths.retain(|path| {
                roles::serves(reader, mount, Operation::Write, &path[mount.path.len()..])
            });
        }
        paths
    }

    /// Adds the methods that `acl` allows here. `base` is the path of this namespace from the
    /// subject's own.
    pub(crate) async fn find(
        &self,
        reader: &mut Reader<'_>,
        subject: &mut Subject,
        caller: &Caller,
        acl: &Acl,
        base: &str,
        found: &mut Escalations,
    ) -> Result<(), Error> {
        for rule in acl.rules() {
            if !WRITES.iter().any(|write| rule.grant.capabilities.contains(*write)) {
                continue;
            }
            reader.step().await?;
            let Some(here) = intersect(&rule.pattern.text(), &[base, "*"].concat()) else {
                continue;
            };
            for &(ref pattern, method, names) in &self.patterns {
                let common = intersect(&here[base.len()..], pattern);
                let Some(common) = common.filter(|_| !found.grants.contains_key(&method)) else {
                    continue;
                };
                let paths: Box<dyn Iterator<Item = String> + Send + '_> = match names {
                    Names::Any => Box::new(pattern::examples(&common, 1).into_iter()),
                    Names::Own if base.is_empty() => {
                        Box::new(own_paths(reader, subject, pattern)?.into_iter())
                    }
                    Names::Own => continue,
                    Names::Roles => Box::new(self.credentials_like(&common)),
                };
                for path in paths {
                    reader.step().await?;
                    if method == Method::AssumeRole && base.is_empty() && is_own(subject, &path) {
                        continue;
                    }
                    if let Some(mut grant) = self.check(reader, caller, acl, &path, method)? {
                        grant.path = [base, &path.replace(OTHER_NAME, "*")].concat();
                        found.insert(method, grant)?;
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    fn credentials_like(&self, pattern: &str) -> impl Iterator<Item = String> + Send + use<'_> {
        let prefix = pattern::prefix(&pattern.replace(OTHER_NAME, "*")).to_lowercase();
        self.credentials.iter().flat_map(move |paths| {
            let (following, prefix) = (paths.range(prefix.clone()..), prefix.clone());
            following
                .take_while(move |(path, _)| path.starts_with(&prefix))
                .map(|(_, path)| path.clone())
        })
    }

    /// The grant that allows the request of `method` on `path`.
    pub(crate) fn check(
        &self,
        reader: &mut Reader<'_>,
        caller: &Caller,
        acl: &Acl,
        path: &str,
        method: Method,
    ) -> Result<Option<Grant>, Error> {
        let capabilities =
            if method == Method::DeletePolicy { &[Capability::Delete][..] } else { &WRITES[..] };
        for &capability in capabilities {
            // A rule may name a path that no request can have.
            let Ok(mut probe) = Probe::new(reader.kernel, &self.mounts, path, capability) else {
                break;
            };
            probe.needs_sudo |= method == Method::CreateToken;
            if probe.route().is_some()
                && let Some(permission) = probe.check(reader, self.namespace.id()?, acl)?
                && !(method == Method::WriteRole
                    && permission.constraints.iter().any(allows_only_password))
            {
                return Ok(Some(Grant::new(path.into(), capability, permission, caller)));
            }
        }
        Ok(None)
    }
}

/// Whether the subject is the role whose credentials `path` issues.
fn is_own(subject: &Subject, path: &str) -> bool {
    path.strip_prefix(&subject.id).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Whether a constraint limits the write of a user to its password.
fn allows_only_password(constraint: &Value) -> bool {
    let allowed = constraint["allowed_parameters"].as_object();
    allowed.is_some_and(|allowed| allowed.keys().all(|name| name == "password"))
}

/// The paths of `pattern` that name the subject's own policies or entity.
fn own_paths(
    reader: &mut Reader<'_>,
    subject: &mut Subject,
    pattern: &str,
) -> Result<Vec<String>, Error> {
    subject.resolve(&mut reader.tx)?;
    let directory = pattern::prefix(pattern);
    let selector =
        if pattern == ENTITY_BY_ID { "identity.entity.id" } else { "identity.entity.name" };
    let names = match &subject.entity {
        _ if directory.starts_with("sys/") => subject.policies.iter().cloned().collect(),
        Some(entity) => Vec::from_iter(entity.value(selector).map(String::from)),
        None if subject.is_collective() => vec![crate::template::placeholder(selector)],
        None => Vec::new(),
    };
    Ok(names.iter().map(|name| [directory, name].concat()).collect())
}

const WRITES: [Capability; 3] = [Capability::Update, Capability::Create, Capability::Patch];

/// The paths below a role that issue its credentials, or decide who may log in.
const CREDENTIALS: [&str; 6] =
    ["password", "secret-id", "custom-secret-id", "bind-secret-id", "service-accounts", "labels"];

const ENTITY_BY_ID: &str = "identity/entity/id/+";

const SYSTEM: [(&str, Method, Names); 20] = [
    ("sys/policies/acl/*", Method::WritePolicy, Names::Own),
    ("sys/policy/*", Method::WritePolicy, Names::Own),
    ("auth/token/create", Method::CreateToken, Names::Any),
    ("auth/token/create-orphan", Method::CreateToken, Names::Any),
    ("auth/token/create/+", Method::CreateToken, Names::Any),
    ("auth/token/create/+", Method::AssumeRole, Names::Roles),
    ("auth/token/roles/+", Method::WriteRole, Names::Any),
    ("identity/entity", Method::WriteEntity, Names::Any),
    (ENTITY_BY_ID, Method::WriteEntity, Names::Own),
    ("identity/entity/name/*", Method::WriteEntity, Names::Own),
    ("identity/entity/merge", Method::WriteEntity, Names::Any),
    ("identity/entity-alias", Method::WriteEntity, Names::Any),
    ("identity/entity-alias/id/+", Method::WriteEntity, Names::Any),
    ("identity/group", Method::WriteGroup, Names::Any),
    ("identity/group/id/+", Method::WriteGroup, Names::Any),
    ("identity/group/name/*", Method::WriteGroup, Names::Any),
    ("identity/group-alias", Method::WriteGroup, Names::Any),
    ("identity/group-alias/id/+", Method::WriteGroup, Names::Any),
    ("sys/auth/*", Method::ConfigureAuth, Names::Any),
    ("sys/remount", Method::MoveMount, Names::Any),
];
