//! `sys/people/:name/roles`: gives and takes roles, groups and policies.

use std::collections::BTreeSet;

use conclave_kernel::endpoint::Context;
use conclave_kernel::{Error, Response};
use conclave_mount::fields::{Boolean, StringList};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use super::change::Change;
use super::directory::Directory;
use super::person::Status;
use super::steps;
use crate::role::Role;

#[derive(Deserialize, JsonSchema)]
pub(super) struct Body {
    /// Roles to give, such as `admin`, `shop/dev:write`, `group:NAME` or `policy:NAME`.
    add: Option<StringList>,
    /// Roles to take away.
    remove: Option<StringList>,
    /// Proceed even if no administrator remains, or a role lifts a restriction or takes access away.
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
    let mut change = Change::plan(cx, &directory, &person, &add, &remove)?;
    let is_forced = body.force == Some(Boolean(true));
    if !is_forced
        && !change.leaves_administrator(&directory, &person)?
        && directory.is_last_administrator(&person).await?
    {
        return Err(steps::last_administrator(&person));
    }
    change.compare(&directory, &person, is_forced).await?;
    let person = steps::with_entity(cx, &directory, person).await?;
    let warnings = change.apply(cx, &directory, &person).await?;
    let roles = directory.get(&person.id()).await?.roles();
    Ok(Response { warnings, ..Response::json(&json!({"name": person.name(), "roles": roles}))? })
}

/// Changes roles for a project, and returns warnings. The caller must hold the lock `roles`.
pub(crate) async fn assign(
    cx: &mut Context<'_>,
    entity_id: &str,
    add: &[Role],
    remove: &[Role],
) -> Result<Vec<String>, Error> {
    let directory = Directory::open(cx).await?;
    let person = directory.by_id(entity_id).await?.ok_or_else(Error::not_found)?;
    let [add, remove] = [add, remove].map(|it| Vec::from_iter(it.iter().map(Role::to_string)));
    let mut change = Change::plan(cx, &directory, &person, &add, &remove)?;
    change.compare(&directory, &person, false).await?;
    change.apply(cx, &directory, &person).await
}

/// The ID, name and roles of each person who has the policy of any of `roles`, by whatever route.
pub(crate) async fn holders(
    cx: &mut Context<'_>,
    roles: &BTreeSet<Role>,
) -> Result<Vec<(String, String, Vec<Role>)>, Error> {
    let (directory, mut holders) = (Directory::open(cx).await?, Vec::new());
    let visit = directory.visit(|person| {
        let policies = person.policies();
        let held =
            Vec::from_iter(roles.iter().filter(|it| policies.contains(&it.policy())).cloned());
        if !held.is_empty() && !person.entity.disabled {
            holders.push((person.id(), person.name().to_owned(), held));
        }
        Ok(())
    });
    visit.await.map(|()| holders)
}
