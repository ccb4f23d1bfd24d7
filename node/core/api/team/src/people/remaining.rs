//! What a person can still read of a project after losing a role in it.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::{Error, policy_store};
use conclave_policy::{AccessRequest, Capability};

use super::comparison::Policies;
use super::directory::Directory;
use super::show;
use crate::role::Role;

/// Warns of each policy through which the person can still read an environment of a project in
/// which they lost the `taken` roles. Access that is clearly intended is not reported: that of the
/// `added` policies, and that of roles for environments which no `taken` role covered.
pub(super) async fn warnings(
    directory: &Directory<'_>,
    entity_id: &str,
    taken: &[Role],
    added: &Policies,
) -> Result<Vec<String>, Error> {
    let secrets = environments(directory, taken)?;
    if secrets.is_empty() {
        return Ok(Vec::new());
    }
    let Some(person) = directory.by_id(entity_id).await? else { return Ok(Vec::new()) };
    let sessions = directory.sessions(&person).await?;
    let mut readable = BTreeMap::<String, BTreeSet<&str>>::new();
    for policies in show::policy_sets(&person, &sessions) {
        let acl = directory.acl(&policies, entity_id)?;
        for (secret, was_covered) in &secrets {
            let path = format!("secret/data/{secret}");
            if acl.permission(&AccessRequest::new(&path, Capability::Read), &[]).is_none() {
                continue;
            }
            let rule = acl.deciding_rule(&path, Capability::Read);
            for policy in rule.iter().flat_map(|it| it.sources.iter()).map(|it| &*it.policy) {
                let source = match Role::from_group(policy) {
                    _ if added.contains(policy) => continue,
                    Some(_) if !was_covered => continue,
                    Some(role) => format!("the role {role}"),
                    None => format!("the policy {policy}"),
                };
                readable.entry(source).or_default().insert(secret);
            }
        }
    }
    let warnings = readable.into_iter().map(|(source, secrets)| {
        let secrets = Vec::from_iter(secrets).join(", ");
        format!("{} can still read {secrets} through {source}", person.name())
    });
    Ok(warnings.collect())
}

/// Lists the environments of the roles' projects as `PROJECT/ENVIRONMENT`. Each maps to whether one
/// of `roles` covers it.
fn environments(
    directory: &Directory<'_>,
    roles: &[Role],
) -> Result<BTreeMap<String, bool>, Error> {
    let mut found = BTreeMap::new();
    for policy in policy_store::names(&mut directory.begin()?)? {
        let Some(Role::Project { project, environment: Some(name), .. }) =
            Role::from_group(&policy)
        else {
            continue;
        };
        for role in roles.iter().filter(|role| role.project() == Some(project.as_str())) {
            let is_other =
                matches!(role, Role::Project { environment: Some(it), .. } if *it != name);
            *found.entry(format!("{project}/{name}")).or_insert(false) |= !is_other;
        }
    }
    Ok(found)
}
