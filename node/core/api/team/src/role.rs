//! Roles, and the names of their groups and policies.
//!
//! | Role | Group and policy |
//! |---|---|
//! | `admin` | `administrators` and `administrator` |
//! | `shop:admin`, `shop:write`, `shop:read` | `project.shop.admin` and so on |
//! | `shop/dev:write`, `shop/dev:read` | `project.shop.dev.write` and so on |
//!
//! **Names contain no dot**, so the pattern `project.shop.*` matches nothing of another project.

use std::fmt;
use std::str::FromStr;

use conclave_kernel::Error;

/// What a person or an application may do.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    Administrator,
    /// Without an environment, it covers all of them.
    Project {
        project: String,
        environment: Option<String>,
        level: Level,
    },
}

/// Each level includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    Read,
    Write,
    Admin,
}

impl Role {
    /// Parses the name of a role's group, or of a project role's policy. Returns `None` for other
    /// names.
    pub(crate) fn from_group(name: &str) -> Option<Self> {
        if name == ADMINISTRATORS {
            return Some(Self::Administrator);
        }
        let (scope, level) = name.strip_prefix("project.")?.rsplit_once('.')?;
        Self::from_parts(scope, '.', level)
    }

    pub(crate) fn group(&self) -> String {
        if *self == Self::Administrator { ADMINISTRATORS.into() } else { self.policy() }
    }

    pub(crate) fn policy(&self) -> String {
        match self {
            Self::Administrator => "administrator".into(),
            Self::Project { .. } => format!("project.{self}").replace(['/', ':'], "."),
        }
    }

    pub(crate) fn project(&self) -> Option<&str> {
        match self {
            Self::Administrator => None,
            Self::Project { project, .. } => Some(project),
        }
    }

    /// Builds the error for a project role whose policy was deleted, or removed from its group.
    pub(crate) fn missing_policy(&self) -> Error {
        let policy = self.policy();
        Error::invalid(format!(
            "{self} would give nothing: the policy {policy} was deleted, or taken from the group \
             of that name; an administrator can restore it"
        ))
    }

    fn from_parts(scope: &str, separator: char, level: &str) -> Option<Self> {
        let (project, environment) =
            scope.split_once(separator).map_or((scope, None), |(head, tail)| (head, Some(tail)));
        let level = match level {
            "read" => Level::Read,
            "write" => Level::Write,
            "admin" if environment.is_none() => Level::Admin,
            _ => return None,
        };
        (is_name(project) && environment.is_none_or(is_name)).then(|| Self::Project {
            project: project.into(),
            environment: environment.map(String::from),
            level,
        })
    }
}

impl FromStr for Role {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        if text == "admin" {
            return Ok(Self::Administrator);
        }
        let parts = text.split_once(':');
        parts.and_then(|(scope, level)| Self::from_parts(scope, '/', level)).ok_or_else(|| {
            Error::invalid(
                "this is not a role; write it like shop:admin, shop:write, shop:read, \
                 shop/dev:write or shop/dev:read",
            )
        })
    }
}

impl fmt::Display for Role {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Project { project, environment, level } = self else {
            return formatter.write_str("admin");
        };
        let level = match level {
            Level::Read => "read",
            Level::Write => "write",
            Level::Admin => "admin",
        };
        match environment {
            Some(environment) => write!(formatter, "{project}/{environment}:{level}"),
            None => write!(formatter, "{project}:{level}"),
        }
    }
}

/// Formats each role as users write it, such as `shop/dev:write`.
pub(crate) fn names<'a>(roles: impl IntoIterator<Item = &'a Role>) -> Vec<String> {
    roles.into_iter().map(Role::to_string).collect()
}

/// Validates the name of a project, an environment or an application, as `kind` specifies.
pub(crate) fn check_name(kind: &str, name: &str) -> Result<(), Error> {
    if is_name(name) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "this is not a valid {kind} name; use up to {NAME_BYTES_MAX} lower-case letters \
         and digits, with '-' or '_' between them"
    )))
}

fn is_name(name: &str) -> bool {
    let is_plain = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit();
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(is_plain)
        && name.ends_with(is_plain)
        && name.chars().all(|it| is_plain(it) || "-_".contains(it))
}

const ADMINISTRATORS: &str = "administrators";
const NAME_BYTES_MAX: usize = 48;
