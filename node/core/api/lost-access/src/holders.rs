//! Decides whether policies can be taken from a role, entity or group without granting access: no
//! token of the holder may keep a policy that they limit.

use std::collections::BTreeSet;

use conclave_access::{PolicySource, policy_sources};
use conclave_barrier::Transaction;
use conclave_kernel::Error;
use conclave_kernel::identity::membership::{self, Member};
use conclave_kernel::identity::{
    ENTITIES, EntityRecord, GROUPS, GroupRecord, resolve_without_metadata,
};
use conclave_kernel::policy_store::DEFAULT_POLICY;
use conclave_kernel::transaction::read_each;
use conclave_lost_writes::AreaContext;

use crate::requests::scratch;
use crate::restrictions::{Restrictions, stored_name};

/// An object with a list of policies.
#[derive(Clone, Copy)]
pub(crate) enum Holder<'a> {
    /// A user, role or mapping, by its API path.
    Role(&'a str),
    Entity(&'a EntityRecord),
    Group(&'a GroupRecord),
}

/// What an entity or group loses.
#[derive(Default)]
pub(crate) struct Loss {
    pub(crate) policies: Vec<String>,
    /// The IDs of entities and groups, to which MFA and templates can refer.
    pub(crate) ids: Vec<String>,
}

impl Holder<'_> {
    /// Whether the policies `taken` can be removed from this holder, leaving `kept`, without any
    /// token gaining access.
    pub(crate) async fn may_lose(
        self,
        cx: &mut AreaContext<'_>,
        taken: &[String],
        kept: &[String],
    ) -> Result<bool, Error> {
        let (after, policies) = (&mut scratch(cx), kept.to_vec());
        let id = match self {
            Self::Role(path) => return role_may_lose(cx, path, taken, kept).await,
            Self::Entity(entity) => {
                ENTITIES.replace(after, entity, &EntityRecord { policies, ..entity.clone() })?;
                &entity.id
            }
            Self::Group(group) => {
                GROUPS.replace(after, group, &GroupRecord { policies, ..group.clone() })?;
                &group.id
            }
        };
        Loss { policies: taken.to_vec(), ids: Vec::new() }.is_safe(cx, id, after).await
    }
}

impl Loss {
    /// Collects what is lost with an entity or group: its ID and `policies`, and the IDs and
    /// policies of all groups that contain it.
    pub(crate) fn of(tx: &mut Transaction, id: &str, policies: &[String]) -> Result<Self, Error> {
        let mut loss = Self { policies: policies.to_vec(), ids: vec![id.into()] };
        let above = membership::above(tx, id)?;
        for group in above.direct.into_iter().chain(above.inherited) {
            loss.policies.extend(group.policies);
            loss.ids.push(group.id);
        }
        Ok(loss)
    }

    /// Whether this loss gives no additional access to the entity `id`, or to any member of the
    /// group `id`. `after` shows the state with the loss applied.
    pub(crate) async fn is_safe(
        &self,
        cx: &mut AreaContext<'_>,
        id: &str,
        after: &mut Transaction,
    ) -> Result<bool, Error> {
        let restrictions = Restrictions::load(cx).await?;
        let enforced = conclave_mfa::enforced_ids(cx.kernel, cx.tx, &[])?;
        if ENTITIES.load(after, id)?.is_some_and(|entity| entity.disabled) {
            return Ok(true);
        }
        if self.ids.iter().any(|id| restrictions.denies_by_identity || enforced.contains(id)) {
            return Ok(false);
        }
        let uncovered = restrictions.uncovered_by(&self.policies);
        if uncovered.is_empty() {
            return Ok(true);
        }
        let Some(entity_ids) = entities_in(&mut scratch(cx), id)? else { return Ok(false) };
        let mut sources = policy_sources(cx.kernel, scratch(cx), cx.now_ms, &uncovered).await?;
        sources.retain(|source| source.is_holder);
        for id in entity_ids {
            let Some(identity) = resolve_without_metadata(after, &id)? else { continue };
            let is_own = |it: &PolicySource| {
                it.entity_id == id || identity.view.aliases.contains_key(&it.shared_mount)
            };
            if has_any(&identity.policies, &uncovered) || sources.iter().any(is_own) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Whether all members can be removed from a group without any of them gaining access.
pub(crate) async fn may_empty(
    cx: &mut AreaContext<'_>,
    group: &GroupRecord,
) -> Result<bool, Error> {
    let after = &mut scratch(cx);
    let loss = Loss::of(after, &group.id, &group.policies)?;
    GROUPS.remove(after, group)?;
    loss.is_safe(cx, &group.id, after).await
}

async fn role_may_lose(
    cx: &mut AreaContext<'_>,
    path: &str,
    taken: &[String],
    kept: &[String],
) -> Result<bool, Error> {
    let uncovered = Restrictions::load(cx).await?.uncovered_by(taken);
    if uncovered.is_empty() || has_any(kept, &uncovered) {
        return Ok(uncovered.is_empty());
    }
    let sources = policy_sources(cx.kernel, scratch(cx), cx.now_ms, &uncovered).await?;
    let role = sources.iter().find(|source| source.path == path && cx.trashed.is_none());
    // The tokens of a token role can have any entity.
    let Some((role, mount)) = role.zip(cx.mount) else { return Ok(false) };
    let is_added =
        |it: &PolicySource| it.is_holder && it.path != path && it.path.starts_with(&mount.path);
    if role.is_mapping && sources.iter().any(is_added) {
        return Ok(false);
    }
    let ids = match role.shared_mount.as_str() {
        "" => vec![role.entity_id.clone()],
        _ => ENTITIES.ids(&mut scratch(cx), None, usize::MAX)?,
    };
    let mut is_safe = true;
    read_each(&cx.kernel.barrier, cx.tx, &ids, |tx, id| {
        is_safe &= !resolve_without_metadata(tx, id)?.is_some_and(|it| {
            it.view.aliases.contains_key(&mount.accessor) && has_any(&it.policies, &uncovered)
        });
        Ok(())
    })
    .await?;
    Ok(is_safe)
}

fn has_any(policies: &[String], wanted: &BTreeSet<String>) -> bool {
    wanted.contains(DEFAULT_POLICY) || policies.iter().any(|it| wanted.contains(&stored_name(it)))
}

/// Lists the entities that `id` stands for: itself, or all direct and indirect members of a group.
/// Returns `None` if an external group is among them, because any login can add members to that.
fn entities_in(tx: &mut Transaction, id: &str) -> Result<Option<Vec<String>>, Error> {
    let (mut entities, mut open, mut seen) = (Vec::new(), vec![id.to_owned()], BTreeSet::new());
    while let Some(id) = open.pop() {
        match GROUPS.load(tx, &id)? {
            None => entities.push(id),
            Some(group) if group.external => return Ok(None),
            Some(group) if seen.insert(id.clone()) => {
                entities.extend(membership::members(tx, &group, Member::Entity)?);
                open.extend(membership::members(tx, &group, Member::Group)?);
            }
            Some(_) => {}
        }
    }
    Ok(Some(entities))
}
