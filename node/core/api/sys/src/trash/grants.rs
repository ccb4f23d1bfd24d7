//! The paths that a restored user or group gives access to.

use std::collections::BTreeSet;

use conclave_barrier::Transaction;
use conclave_kernel::identity::{self, ENTITY_ALIASES};
use conclave_kernel::restorable::Guard;
use conclave_kernel::{Error, policy_store, rows};
use conclave_policy::overlap::reach;

use super::holders;
use super::opening::PATTERNS_MAX;
use super::rules::{each_policy, stored_name};
use super::scope::{Found, Scope};

/// Their patterns, or `None` if they are unknown or many. Only `after` has the restore.
pub(super) async fn area(
    scope: &Scope<'_>,
    before: &mut Transaction,
    after: &mut Transaction,
    found: &Found,
) -> Result<Option<Vec<String>>, Error> {
    let Some(held) = policies(scope, before, after, found).await? else { return Ok(None) };
    let held = BTreeSet::from_iter(held.iter().map(|name| stored_name(name)));
    // Any login is access, even if its policies grant nothing.
    let mut area = BTreeSet::from(["auth/token/lookup-self".to_owned()]);
    let names = policy_store::names(before)?;
    each_policy(scope.kernel, before, &names, &[], |name, policy| {
        for rule in policy.rules().filter(|rule| rule.grant.capabilities.grants_any()) {
            let names_group = rule.selectors.iter().any(|it| it.starts_with("identity.groups."));
            if (held.contains(name) || names_group) && area.len() <= PATTERNS_MAX {
                area.insert(reach(&rule));
            }
        }
    })
    .await?;
    Ok((area.len() <= PATTERNS_MAX).then(|| Vec::from_iter(area)))
}

async fn policies(
    scope: &Scope<'_>,
    before: &mut Transaction,
    after: &mut Transaction,
    found: &Found,
) -> Result<Option<Vec<String>>, Error> {
    let Found { entry, owner, .. } = found;
    match (entry.kind.as_str(), owner) {
        ("group" | "group-alias", None) => {
            let guard = rows::read::<Guard>(before, &Guard::row(&entry.id))?;
            Ok(guard.and_then(|it| it.lifted).map(|it| it.policies))
        }
        ("user", Some(owner)) => {
            let user =
                holders::read(scope, after, &owner.mount, &entry.name).await?.unwrap_or_default();
            let Some(own) = user["token_policies"].as_array() else { return Ok(None) };
            let own = own
                .iter()
                .filter_map(serde_json::Value::as_str)
                .chain([policy_store::DEFAULT_POLICY]);
            let mut names = Vec::from_iter(own.map(String::from));
            let name = entry.name.trim_start_matches("users/");
            if let Some(alias) = ENTITY_ALIASES.named(before, &owner.mount.accessor, name)?
                && let Some(entity) = identity::resolve_without_metadata(before, &alias.owner_id)?
            {
                names.extend(entity.policies);
            }
            Ok(Some(names))
        }
        _ => Ok(None),
    }
}
