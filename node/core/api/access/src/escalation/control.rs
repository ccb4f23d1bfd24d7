//! Selects the routes that control access, by their declarations.

use conclave_kernel::identity::{GROUP_ALIASES, GroupRecord};
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::namespaces::NamespaceRecord;
use conclave_kernel::{Error, Kernel, Operation};
use conclave_mount::effects::{Action, CredentialKind};
use conclave_mount::{Kind, Purpose};
use conclave_policy::MergedRule;
use conclave_routes::trash;

use super::Method;
use crate::declared::Declared;
use crate::directory::{GROUP_NAMES, POLICIES};
use crate::pattern::intersect;
use crate::reader::Reader;
use crate::roles::{Layout, TOKEN_ROLES};

/// A route with which a subject could obtain access.
pub(super) struct Control {
    pub(super) declared: Declared,
    /// Its paths in the namespace, as a policy would match them.
    pub(super) pattern: String,
    pub(super) method: Method,
    pub(super) names: Names,
}

/// Which of a route's paths lead to access.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Names {
    Any,
    /// Those of the policies, entity or groups of the subject, or of a role that it can use.
    Own(Key),
    /// Those of the roles in this directory that lead to access.
    Roles(String),
    /// All, if one of these certificate roles leads to access.
    TrustedBy(std::sync::Arc<[String]>),
}

/// What a route's parameter holds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Key {
    Name,
    Id,
    AliasId,
    /// The path below `auth/` of the mount that sets an external group's members.
    AuthMount,
}

impl Key {
    pub(super) fn select(self, name: &str, id: &str, alias_id: &str) -> String {
        match self {
            Self::Name => name.to_owned(),
            Self::Id => id.to_owned(),
            Self::AliasId => alias_id.to_owned(),
            Self::AuthMount => String::new(),
        }
    }

    /// Returns the parameter with which a deletion ends the memberships in `group`; empty if there
    /// is none.
    pub(super) fn of_group(
        self,
        reader: &mut Reader<'_>,
        namespace: &NamespaceRecord,
        group: &GroupRecord,
    ) -> Result<String, Error> {
        if self != Self::AuthMount || group.alias_id.is_empty() {
            return Ok(self.select(&group.name, &group.id, &group.alias_id));
        }
        let kernel = reader.kernel;
        kernel.in_namespace(&mut reader.tx, namespace.id()?, |tx| {
            let (alias, mounts) = (GROUP_ALIASES.load(tx, &group.alias_id)?, kernel.mounts.at(tx)?);
            let mount = alias.and_then(|alias| mounts.by_accessor(&alias.accessor));
            let name = mount.and_then(|(path, _)| path.strip_prefix("auth/")?.strip_suffix('/'));
            Ok(name.unwrap_or_default().to_owned())
        })
    }
}

impl Control {
    pub(super) fn new(base: &str, declared: Declared, method: Method, names: Names) -> Self {
        Self { pattern: [base, &declared.with_wildcards("")].concat(), declared, method, names }
    }

    pub(super) fn of_system(kernel: &Kernel) -> Vec<Self> {
        let mut controls = Vec::new();
        for it in Declared::of_system(kernel) {
            // It changes only the members, so it leads no further than the group does.
            if it.operation == Operation::Patch && it.route.pattern.starts_with(GROUP_NAMES) {
                controls.push(Self::new(
                    "",
                    it,
                    Method::WriteGroup,
                    Names::Roles(GROUP_NAMES.into()),
                ));
                controls.push(Self::new("", it, Method::DeleteGroup, Names::Own(Key::Name)));
                continue;
            }
            controls.extend(system_method(&it).map(|(how, names)| Self::new("", it, how, names)));
            if it.issues(CredentialKind::Token) && it.directory() == TOKEN_ROLES {
                let names = Names::Roles(TOKEN_ROLES.into());
                controls.push(Self::new("", it, Method::AssumeRole, names));
            }
        }
        controls
    }

    /// Returns the controls for the routes that restore auth methods, identities or policies from
    /// the trash. A restore by ID needs no entry of its own, because it also requires access to
    /// these paths.
    pub(super) fn of_trash(kernel: &Kernel) -> Vec<Self> {
        let restores = Declared::of_system(kernel).into_iter().filter(|it| {
            it.route.pattern == trash::RESTORE.pattern && it.operation == Operation::Write
        });
        let controls = restores.flat_map(|declared| {
            ["auth/", "identity/entity", "identity/group", POLICIES].map(|start| Self {
                declared,
                pattern: format!("sys/trash/restore/{start}*"),
                method: Method::RestoreDeleted,
                names: Names::Any,
            })
        });
        controls.collect()
    }

    pub(super) fn of_auth_mount(kernel: &Kernel, mount: &MountRecord) -> Vec<Self> {
        let (layout, mut controls) = (Layout::of(kernel, mount), Vec::new());
        let Ok(engine) = kernel.engines.of(mount) else { return controls };
        for &it in layout.routes.iter().filter(|it| !it.route.public) {
            let mut add = |method, names| controls.push(Self::new(&mount.path, it, method, names));
            let purpose = engine.purpose(&mount.options, it.operation, it.route.pattern);
            let writes = it.effects.action == Action::Write
                && it.operation != Operation::Delete
                && purpose != Some(Purpose::Removal);
            let is_own_path = it.object() == it.route.pattern;
            if !layout.directories.contains(&it.directory()) {
                if writes && is_own_path && (it.is_unknown || it.object().starts_with("config")) {
                    add(Method::ConfigureAuth, Names::Any);
                }
                continue;
            }
            let fields = Vec::from_iter(it.route.bodies.iter().flat_map(|body| body.fields()));
            let sets_policies = is_own_path || fields.iter().any(|it| it.name == "token_policies");
            // Lifetimes and use counts do not decide who can log in.
            let admits = fields.iter().any(|field| match sets_policies {
                true => it.effects.is_secret(field.name),
                false => !matches!(field.kind, Kind::Duration | Kind::Whole),
            });
            if writes && sets_policies {
                add(Method::WriteRole, Names::Any);
            }
            if it.effects.issues.is_some() || (writes && admits) {
                add(Method::AssumeRole, Names::Roles([&mount.path, it.directory()].concat()));
            }
        }
        controls
    }

    /// Returns the pattern of the paths of this route on which `rule` might allow a request, or
    /// `None` if there are none. `text` is the rule's pattern, relative to the route's namespace.
    pub(super) fn within(&self, rule: &MergedRule, text: &str) -> Option<String> {
        let allows = self.declared.capabilities().any(|it| rule.grant.capabilities.contains(it));
        allows.then(|| intersect(text, &self.pattern))?
    }

    /// Returns this route's request path for the object `name`. A route that takes the name from
    /// its body has the same path for all objects.
    pub(super) fn path_to(&self, name: &str) -> String {
        let parts = self.pattern.rsplit_once(['+', '*']);
        parts.map_or_else(|| self.pattern.clone(), |(before, after)| [before, name, after].concat())
    }
}

fn system_method(it: &Declared) -> Option<(Method, Names)> {
    use Names::{Any, Own};
    let (object, action) = (it.directory(), it.effects.action);
    let key = match object {
        _ if object.contains("-alias") => Key::AliasId,
        _ if object.ends_with("/name/") => Key::Name,
        _ => Key::Id,
    };
    let is = |prefix: &str| object.starts_with(prefix);
    if action == Action::Delete || it.operation == Operation::Delete {
        return match object {
            POLICIES => Some((Method::DeletePolicy, Own(Key::Name))),
            _ if is("identity/entity") => Some((Method::DeleteEntity, Own(key))),
            _ if is("identity/group") => Some((Method::DeleteGroup, Own(key))),
            "sys/auth/" => Some((Method::DeleteGroup, Own(Key::AuthMount))),
            _ => None,
        };
    }
    match object {
        _ if it.issues(CredentialKind::Token) && is("auth/token/") => {
            Some((Method::CreateToken, Any))
        }
        _ if action != Action::Write => None,
        POLICIES => Some((Method::WritePolicy, Own(Key::Name))),
        TOKEN_ROLES => Some((Method::WriteRole, Any)),
        "identity/entity/id/" | "identity/entity/name/" => Some((Method::WriteEntity, Own(key))),
        _ if is("identity/entity") => Some((Method::WriteEntity, Any)),
        _ if is("identity/group") => Some((Method::WriteGroup, Any)),
        "sys/auth/" if it.object() == it.route.pattern => Some((Method::ConfigureAuth, Any)),
        "sys/remount" => Some((Method::MoveMount, Any)),
        _ => None,
    }
}
