//! Writes to roles and users that `allowed_parameters` confines to credentials and some policies.

use conclave_kernel::{Error, Operation};
use conclave_policy::Capability;
use serde_json::Value;

use super::admin_paths::Roles;
use super::control::{Control, Names};
use super::{Actor, AdminPaths, Method};
use crate::directory::POLICIES;
use crate::pattern::OTHER_NAME;
use crate::probe::Probe;
use crate::reader::Reader;
use crate::subject::Subject;

impl AdminPaths {
    /// Returns whether the parameter `constraints` on a write to a role or user make it harmless,
    /// because no policy that they let the actor assign leads to access.
    pub(super) async fn is_confined(
        &self,
        reader: &mut Reader<'_>,
        actor: Actor<'_>,
        control: &Control,
        probe: &Probe,
        constraints: &[Value],
    ) -> Result<bool, Error> {
        let globs = constraints.iter().find_map(|it| allowed_policies(control, probe, it));
        let Some(globs) = globs else { return Ok(false) };
        if globs.is_empty() {
            return Ok(true);
        }
        for rule in actor.acl.rules() {
            reader.step().await?;
            if self.matches(rule, actor.base).iter().any(|(control, _)| edits(control)) {
                return Ok(false);
            }
        }
        for glob in globs {
            let glob = [POLICIES, glob.trim()].concat();
            reader.step().await?;
            if self.leading.iter().any(|roles| !matching(roles, &glob).is_empty()) {
                return Ok(false);
            }
            for holder in matching(&self.idle, &glob) {
                reader.step().await?;
                if self.may_edit(&holder.name) {
                    return Ok(false);
                }
            }
        }
        // Replacing a role's policies also removes those that restrict its entity.
        let path = probe.path.as_str();
        let written = path.strip_suffix("/policies").unwrap_or(path).replace(OTHER_NAME, "*");
        for role in matching(&self.idle, &written) {
            if role.entity.is_some()
                && !self.obstacles(reader, &role.policies, false).await?.is_empty()
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether a policy might allow writing or deleting policies or identities.
    fn may_edit(&self, policy: &str) -> bool {
        let mut rules = self.rules.get(policy).into_iter().flatten().map(|it| &it.rule.outline);
        rules.any(|rule| {
            let grants = |needed: Capability| rule.grants.iter().any(|it| it == needed.name());
            let mut controls = self.controls.iter().filter(|it| edits(it));
            controls.any(|it| it.declared.capabilities().any(grants) && rule.touches(&it.pattern))
        })
    }
}

/// Returns whether the route of `control` writes or deletes policies or identities. An actor who
/// may use it can change what an allowed policy grants, so a list of allowed policies does not
/// confine that actor. A PATCH route does not count.
fn edits(control: &Control) -> bool {
    matches!(control.names, Names::Own(_)) && control.declared.operation != Operation::Patch
}

/// Returns the roles whose path may match `glob`. It ignores all that follows the first `*`, so it
/// may return too many.
fn matching<'r>(roles: &'r Roles, glob: &str) -> Vec<&'r Subject> {
    let start = glob.split('*').next().unwrap_or_default().to_lowercase();
    let matches =
        |path: &str| if glob.contains('*') { path.starts_with(&start) } else { path == start };
    let following = roles.range((start.clone(), String::new())..);
    following.take_while(|((path, _), _)| matches(path)).map(|(_, role)| &**role).collect()
}

/// Returns the globs of the policies that an `allowed_parameters` constraint lets a write assign to
/// a role. Returns `None` if the constraint allows any policy, or another field that could give
/// access.
fn allowed_policies<'a>(
    control: &Control,
    probe: &Probe,
    constraint: &'a Value,
) -> Option<Vec<&'a str>> {
    let allowed = constraint["allowed_parameters"].as_object();
    let mut globs = Vec::new();
    for (name, values) in allowed.filter(|_| control.method == Method::WriteRole)? {
        match name.as_str() {
            "policies" | "token_policies" => {
                for value in values.as_array().filter(|values| !values.is_empty())? {
                    globs.extend(value.as_str()?.split(','));
                }
            }
            // A role ID, like the name of a new user, can select an existing entity.
            "*" | "role_id" | "token_no_default_policy" => return None,
            name if name.starts_with("token_") || name.starts_with("secret_id_") => {}
            name if control.declared.effects.secret.contains(&name)
                && probe.capability != Capability::Create => {}
            _ => return None,
        }
    }
    Some(globs)
}
