//! `sys/people/:name/roles`: gives and takes roles, groups and policies.

use std::collections::BTreeSet;

use conclave_kernel::endpoint::Context;
use conclave_kernel::identity::{GROUPS, GroupRecord, name_key, validate};
use conclave_kernel::{Error, Response};
use conclave_mount::fields::{Boolean, StringList};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use super::directory::Directory;
use super::person::{Person, Status, role_of};
use super::{access, steps};
use crate::role::Role;

#[derive(Deserialize, JsonSchema)]
pub(super) struct Body {
    /// Roles to give, such as `admin`, `shop/dev:write`, `group:NAME` or `policy:NAME`.
    add: Option<StringList>,
    /// Roles to take away.
    remove: Option<StringList>,
    /// Proceed even if no administrator remains.
    force: Option<Boolean>,
}

pub(super) async fn write(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let (add, remove) = (body.add.unwrap_or_default().0, body.remove.unwrap_or_default().0);
    if add.is_empty() && remove.is_empty() {
        return Err(Error::invalid("specify the roles to 'add' or 'remove'"));
    }
    let (directory, _lock) = steps::begin(cx).await?;
    let person = directory.get(cx.name()).await?;
    if person.status() == Status::Removed {
        return Err(Error::invalid(format!("{} was removed; invite them again", person.name())));
    }
    let change = Change::plan(cx, &directory, &person, &add, &remove)?;
    if body.force != Some(Boolean(true))
        && !change.leaves_administrator(&directory, &person)?
        && directory.is_last_administrator(&person).await?
    {
        return Err(steps::last_administrator(&person));
    }
    let person = steps::with_entity(cx, &directory, person).await?;
    let warnings = change.apply(cx, &directory, &person).await?;
    let roles = directory.get(&person.id()).await?.roles();
    Ok(Response { warnings, ..Response::json(&json!({"name": person.name(), "roles": roles}))? })
}

/// A validated change of one person's roles.
#[derive(Default)]
pub(super) struct Change {
    join: Vec<GroupRecord>,
    leave: Vec<GroupRecord>,
    attach: BTreeSet<String>,
    detach: BTreeSet<String>,
    warnings: Vec<String>,
}

impl Change {
    /// Checks every role before anything is written.
    pub(super) fn plan(
        cx: &Context<'_>,
        directory: &Directory<'_>,
        person: &Person,
        add: &[String],
        remove: &[String],
    ) -> Result<Self, Error> {
        if add.len() + remove.len() > ROLES_MAX {
            return Err(Error::invalid(format!("a request may name at most {ROLES_MAX} roles")));
        }
        let (mut change, held) = (Self::default(), person.roles());
        for text in remove {
            let role = if let Some(policy) = text.strip_prefix("policy:") {
                change.detach.insert(policy.to_lowercase());
                text.to_lowercase()
            } else {
                let group = find_group(directory, text)?;
                change.leave.push(group.clone());
                role_of(&group)
            };
            if !held.contains(&role) || add.contains(text) {
                let name = person.name();
                return Err(Error::invalid(format!(
                    "cannot take '{text:.128}' from {name}: they do not have it, or it is also to be added"
                )));
            }
        }
        for text in add {
            let Some(policy) = text.strip_prefix("policy:").map(str::to_lowercase) else {
                change.join.push(find_group(directory, text)?);
                continue;
            };
            validate::policies(std::slice::from_ref(&policy))?;
            if policy.is_empty()
                || !cx.kernel.policies.exists(&mut directory.begin()?, &policy, cx.call.now_ms)?
            {
                return Err(Error::invalid(format!("the policy '{policy}' does not exist")));
            }
            change.attach.insert(policy);
        }
        change.separate_administrators(person)?;
        // Callers who demote themselves need that role until the last step.
        change.leave.sort_by_key(is_administrators);
        Ok(change)
    }

    /// The most specific rule decides, so a project's role would restrict an administrator.
    fn separate_administrators(&mut self, person: &Person) -> Result<(), Error> {
        let is_of_project = |group: &GroupRecord| {
            Role::from_group(&group.name).is_some_and(|role| role.project().is_some())
        };
        let mut kept = Vec::from_iter(person.memberships.iter().map(|it| it.group.clone()));
        kept.retain(|group| !self.leaves(group));
        if !kept.iter().chain(&self.join).any(is_administrators) {
            return Ok(());
        }
        if self.join.iter().any(is_of_project) {
            return Err(Error::invalid(
                "an administrator has access to every project; give either 'admin' or project roles",
            ));
        }
        for group in kept.into_iter().filter(is_of_project) {
            self.warnings.push(format!("'admin' replaces the role {}", role_of(&group)));
            self.leave.push(group);
        }
        Ok(())
    }

    fn leaves(&self, group: &GroupRecord) -> bool {
        self.leave.iter().any(|left| left.id == group.id)
    }

    /// Whether the person is an administrator afterwards.
    fn leaves_administrator(
        &self,
        directory: &Directory<'_>,
        person: &Person,
    ) -> Result<bool, Error> {
        let mut policies = self.attach.clone();
        policies.extend(person.own_policies().filter(|policy| !self.detach.contains(policy)));
        let kept = person.memberships.iter().filter(|it| !self.leaves(&it.group));
        policies.extend(kept.flat_map(|membership| membership.policies.clone()));
        policies.extend(self.join.iter().flat_map(|group| group.policies.clone()));
        Ok(self.join.iter().any(is_administrators)
            || access::administers(&*directory.acl(&policies, "")?))
    }

    /// Sends the steps, and returns warnings. The person must have an entity.
    pub(super) async fn apply(
        mut self,
        cx: &mut Context<'_>,
        directory: &Directory<'_>,
        person: &Person,
    ) -> Result<Vec<String>, Error> {
        for group in &self.join {
            if is_administrators(group) {
                create_administrators(cx, directory, group).await?;
            }
            steps::join(cx, person, &group.name).await?;
        }
        let own_session = self.detach_from_users(cx, directory, person).await?;
        let before = BTreeSet::from_iter(person.entity.policies.iter().map(|it| it.to_lowercase()));
        let policies = &(&before | &self.attach) - &self.detach;
        if policies != before {
            steps::update_entity(cx, person, json!({"policies": policies})).await?;
        }
        for group in &self.leave {
            steps::leave(cx, person, group).await?;
        }
        if let Some(accessor) = own_session {
            steps::revoke(cx, &accessor).await?;
        }
        Ok(self.warnings)
    }

    /// A token keeps its user's policies, so those sessions end too. Returns the accessor of the
    /// caller's session if it is among them.
    async fn detach_from_users(
        &mut self,
        cx: &mut Context<'_>,
        directory: &Directory<'_>,
        person: &Person,
    ) -> Result<Option<String>, Error> {
        let mut own_session = None;
        for login in &person.logins {
            let before = BTreeSet::from_iter(login.policies());
            if before.is_disjoint(&self.detach) {
                continue;
            }
            let mut user = json!({"policies": &before - &self.detach});
            // LDAP replaces the whole mapping.
            if let Some(groups) = login.user.as_ref().and_then(|user| user.get("groups")) {
                user["groups"] = groups.clone();
            }
            steps::write(cx, &login.user_path(), user).await?;
            let mut sessions = directory.sessions(person).await?;
            sessions.retain(|_, token| token.policies.iter().any(|it| self.detach.contains(it)));
            own_session = steps::end_sessions(cx, sessions).await?;
            self.warnings.push(format!(
                "{} must sign in again; a batch token keeps the policy until it expires",
                person.name()
            ));
        }
        Ok(own_session)
    }
}

/// The group of a role. That of the administrators has no ID if it is still to be created.
fn find_group(directory: &Directory<'_>, role: &str) -> Result<GroupRecord, Error> {
    let name = match role.strip_prefix("group:") {
        Some(name) => name.to_owned(),
        None => role.parse::<Role>().map(|role| role.group()).map_err(|error| {
            Error::invalid(format!("{}; or use admin, group:NAME or policy:NAME", error.message))
        })?,
    };
    let policy = Role::Administrator.policy();
    let problem = match GROUPS.find(&mut directory.begin()?, &name_key(&name))? {
        None if role == "admin" => return Ok(GroupRecord { name, ..GroupRecord::default() }),
        None => "does not exist".into(),
        Some(group) if group.external => "is assigned by the identity provider".into(),
        Some(group) if role == "admin" && !group.policies.contains(&policy) => {
            format!(
                "needs the policy '{policy}' on the group '{name}'; add it, or use group:{name}"
            )
        }
        Some(group) => return Ok(group),
    };
    Err(Error::invalid(format!("the role '{role:.128}' {problem}")))
}

fn is_administrators(group: &GroupRecord) -> bool {
    let role = Role::Administrator;
    group.name.eq_ignore_ascii_case(&role.group())
        && (group.id.is_empty() || group.policies.contains(&role.policy()))
}

/// Creates what is missing of the administrators' policy and group.
async fn create_administrators(
    cx: &mut Context<'_>,
    directory: &Directory<'_>,
    group: &GroupRecord,
) -> Result<(), Error> {
    let policy = Role::Administrator.policy();
    if !cx.kernel.policies.exists(&mut directory.begin()?, &policy, cx.call.now_ms)? {
        let path = format!("sys/policies/acl/{policy}");
        steps::write(cx, &path, json!({"policy": ADMINISTRATOR_RULES})).await?;
    }
    if group.id.is_empty() {
        let path = format!("identity/group/name/{}", group.name);
        steps::write(cx, &path, json!({"policies": [policy]})).await?;
    }
    Ok(())
}

const ROLES_MAX: usize = 64;

const ADMINISTRATOR_RULES: &str = r#"# Administrators can do everything.
path "*" {
  capabilities = ["create", "read", "update", "patch", "delete", "list", "scan", "subscribe", "sudo"]
  subscribe_event_types = ["*"]
}

# The rule in "default" is more specific, and would forbid listing leases.
path "sys/leases/lookup" {
  capabilities = ["update", "list", "sudo"]
}
"#;
