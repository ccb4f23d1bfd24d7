//! Who holds a token, and what that gives.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use conclave_barrier::Transaction;

use super::membership::{self, Above};
use super::record::{AliasRecord, EntityRecord, GroupRecord};
use super::shelf::{ENTITIES, ENTITY_ALIASES};
use super::told;
use crate::policy::{AliasView, GroupView, IdentityView, weight};
use crate::token::ROOT_POLICY;
use crate::uuid::is_uuid;
use crate::{Error, errors, rows};

/// An entity as its tokens know it: with its aliases, and the groups that it is in, directly or
/// through others.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Holder {
    /// What templates may name.
    pub(crate) view: IdentityView,
    /// Of the entity and of all its groups: sorted, each once, never `root`.
    pub(crate) policies: Vec<String>,
}

impl Holder {
    /// The entity's id: of the one that is there now, where it was merged.
    pub(crate) fn id(&self) -> &str {
        &self.view.id
    }

    /// About how much memory it takes, in bytes.
    pub(crate) fn weight(&self) -> usize {
        self.view.weight() + weight::of_strings(&self.policies)
    }

    /// The policies of a token of this holder with those that it has by itself.
    pub(crate) fn with<'a>(&self, own: &'a [String]) -> Cow<'a, [String]> {
        if self.policies.is_empty() || own.iter().any(|policy| policy == ROOT_POLICY) {
            return Cow::Borrowed(own);
        }
        let all: BTreeSet<&String> = own.iter().chain(&self.policies).collect();
        Cow::Owned(all.into_iter().cloned().collect())
    }
}

/// Who stands behind this entity id; `None` where the entity is gone or disabled, whose tokens are
/// refused.
pub(crate) fn holder(tx: &mut Transaction, entity_id: &str) -> Result<Option<Holder>, Error> {
    let Some(mut holder) = untold_holder(tx, entity_id)? else { return Ok(None) };
    for alias in holder.view.aliases.values_mut() {
        alias.metadata = told::load(tx, &alias.id)?.metadata;
    }
    Ok(Some(holder))
}

/// The same without what auth methods tell of it. Each login may change that, and whoever relied on it
/// would lose to them.
pub(crate) fn untold_holder(
    tx: &mut Transaction,
    entity_id: &str,
) -> Result<Option<Holder>, Error> {
    let entity = entity(tx, entity_id)?.filter(|entity| !entity.disabled);
    entity.map(|entity| of_entity(tx, entity)).transpose()
}

/// The entity with this id, or the one that it became part of.
pub(crate) fn entity(tx: &mut Transaction, id: &str) -> Result<Option<EntityRecord>, Error> {
    if !is_uuid(id) {
        return Ok(None);
    }
    if let Some(entity) = ENTITIES.load(tx, id)? {
        return Ok(Some(entity));
    }
    let Some(row) = tx.get(&rows::identity(&[MERGED, id])).map_err(errors::from_barrier)? else {
        return Ok(None);
    };
    ENTITIES.load(tx, std::str::from_utf8(&row.value).unwrap_or_default())
}

fn of_entity(tx: &mut Transaction, entity: EntityRecord) -> Result<Holder, Error> {
    let Above { mut direct, inherited } = membership::above(tx, &entity.id)?;
    direct.extend(inherited);
    let mut aliases = Vec::with_capacity(entity.alias_ids.len());
    for id in &entity.alias_ids {
        aliases.extend(ENTITY_ALIASES.load(tx, id)?);
    }
    let policies = direct.iter().flat_map(|group| &group.policies).chain(&entity.policies);
    let policies: BTreeSet<&String> = policies.filter(|policy| *policy != ROOT_POLICY).collect();
    let policies = policies.into_iter().cloned().collect();
    let view = IdentityView {
        id: entity.id,
        name: entity.name,
        metadata: entity.metadata,
        aliases: aliases.into_iter().map(alias_view).collect(),
        groups: direct.into_iter().map(group_view).collect(),
    };
    Ok(Holder { view, policies })
}

fn alias_view(alias: AliasRecord) -> (String, AliasView) {
    let AliasRecord { id, name, accessor, custom_metadata, .. } = alias;
    (accessor, AliasView { id, name, custom_metadata, metadata: BTreeMap::new() })
}

fn group_view(group: GroupRecord) -> GroupView {
    GroupView { id: group.id, name: group.name, metadata: group.metadata }
}

/// Leads from an entity that was merged to the one that it is part of.
pub(super) const MERGED: &str = "merged";
