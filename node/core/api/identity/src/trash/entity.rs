//! Deleted entities and entity aliases.

use bytes::Bytes;
use conclave_barrier::Transaction;
use conclave_kernel::identity::alias_metadata::{self, AliasMetadata};
use conclave_kernel::identity::membership::{self, Member};
use conclave_kernel::identity::{
    self, AliasRecord, ENTITIES, ENTITY_ALIASES, EntityRecord, GroupRecord, Indexed, MERGED,
};
use conclave_kernel::restorable::{Guard, Lifted, Restorable, Restoring, name_in_use};
use conclave_kernel::{Error, errors, policy_store, rows};
use prost::Message;

use super::{can_return, id_path, lifted, mount_is_gone, path, rejoin};

/// Tags are never reused.
#[derive(Message)]
#[prost(skip_debug)]
#[doc(hidden)]
pub struct DeletedEntity {
    #[prost(message, required, tag = "1")]
    pub entity: EntityRecord,
    #[prost(message, repeated, tag = "2")]
    pub aliases: Vec<DeletedAlias>,
    #[prost(message, repeated, tag = "3")]
    pub rosters: Vec<GroupRecord>,
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub mfa_keys: Option<Bytes>,
}

impl DeletedEntity {
    /// Deletes an entity with all that belongs to it.
    pub(crate) fn take(tx: &mut Transaction, entity: EntityRecord) -> Result<Self, Error> {
        let mut aliases = Vec::new();
        for id in &entity.alias_ids {
            if let Some(alias) = ENTITY_ALIASES.load(tx, id)? {
                aliases
                    .push(DeletedAlias { owner: String::new(), ..DeletedAlias::of(tx, &alias)? });
                alias_metadata::remove_alias(tx, &alias)?;
            }
        }
        for id in &entity.merged_ids {
            tx.delete(&rows::identity(&[MERGED, id])).map_err(errors::from_barrier)?;
        }
        let rosters = super::rosters(tx, &entity.id)?;
        membership::leave_all(tx, Member::Entity, &entity.id)?;
        let keys = tx.get(&conclave_mfa::keys_row(&entity.id)).map_err(errors::from_barrier)?;
        conclave_mfa::forget_keys(tx, &entity.id)?;
        ENTITIES.remove(tx, &entity)?;
        Ok(Self { entity, aliases, rosters, mfa_keys: keys.map(|row| row.value) })
    }
}

impl Restorable for DeletedEntity {
    const KIND: &str = "entity";

    fn guard(&self) -> Option<Guard> {
        let accessors = self.aliases.iter().map(|one| one.alias.accessor.clone());
        (!self.aliases.is_empty()).then(|| Guard::of_mounts(accessors.collect()))
    }

    fn lifted(&self, tx: &mut Transaction) -> Result<Option<Lifted>, Error> {
        lifted::of_entity(tx, &self.entity.id).map(Some)
    }

    fn restore(self, cx: &mut Restoring<'_>) -> Result<(), Error> {
        let Self { mut entity, aliases, rosters, mfa_keys } = self;
        if ENTITIES.find(cx.tx, &entity.key())?.is_some()
            || identity::entity(cx.tx, &entity.id)?.is_some()
        {
            return Err(name_in_use("an entity"));
        }
        entity.alias_ids.clear();
        for DeletedAlias { alias, .. } in &aliases {
            if can_return(cx, &ENTITY_ALIASES, alias)? {
                entity.alias_ids.push(alias.id.clone());
            }
        }
        for deleted in aliases.iter().filter(|one| entity.alias_ids.contains(&one.alias.id)) {
            deleted.store(cx.tx)?;
        }
        let merged = entity.merged_ids.iter().map(|id| rows::identity(&[MERGED, id]));
        let merged = merged.map(|row| (row, entity.id.clone().into()));
        for (row, value) in
            merged.chain(mfa_keys.map(|it| (conclave_mfa::keys_row(&entity.id), it)))
        {
            cx.tx.put(&row, value).map_err(errors::from_barrier)?;
        }
        ENTITIES.add(cx.tx, &entity)?;
        rejoin(cx, &rosters, Member::Entity, &entity.id)?;
        cx.outcome.objects.push(id_path("entity", &entity.id));
        if !entity.disabled {
            cx.outcome.warnings.push("those of its tokens that were not revoked work again".into());
        }
        policy_store::invalidate_acls(cx.tx)
    }
}

/// Tags are never reused.
#[derive(Message)]
#[doc(hidden)]
pub struct DeletedAlias {
    #[prost(message, required, tag = "1")]
    pub alias: AliasRecord,
    #[prost(message, optional, tag = "2")]
    pub metadata: Option<AliasMetadata>,
    /// The external groups that its entity left because of the deletion.
    #[prost(message, repeated, tag = "3")]
    pub rosters: Vec<GroupRecord>,
    /// Its entity's path, unless they were deleted together.
    #[prost(string, tag = "4")]
    pub owner: String,
}

impl DeletedAlias {
    pub(crate) fn of(tx: &mut Transaction, alias: &AliasRecord) -> Result<Self, Error> {
        let metadata = rows::read(tx, &alias_metadata::row(&alias.id))?;
        let owner = ENTITIES.load(tx, &alias.owner_id)?;
        let owner = owner.map(|it| path("entity", &it.id, &it.name)).unwrap_or_default();
        Ok(Self { alias: alias.clone(), metadata, rosters: Vec::new(), owner })
    }

    fn store(&self, tx: &mut Transaction) -> Result<(), Error> {
        if let Some(metadata) = &self.metadata {
            rows::write(tx, &alias_metadata::row(&self.alias.id), metadata)?;
        }
        ENTITY_ALIASES.add(tx, &self.alias)
    }
}

impl Restorable for DeletedAlias {
    const KIND: &str = "entity-alias";

    fn guard(&self) -> Option<Guard> {
        // Its groups also applied to the entity's logins at other mounts.
        let only = self.rosters.is_empty().then(|| self.alias.accessor.clone());
        Some(Guard::of_mounts(Vec::from_iter(only)).needing([self.owner.clone()]))
    }

    fn lifted(&self, tx: &mut Transaction) -> Result<Option<Lifted>, Error> {
        lifted::of_entity(tx, &self.alias.owner_id).map(Some)
    }

    fn restore(self, cx: &mut Restoring<'_>) -> Result<(), Error> {
        // After a merge, the alias would gain the target's policies.
        let before = ENTITIES.load(cx.tx, &self.alias.owner_id)?.ok_or_else(|| {
            Error::invalid(format!(
                "its entity was deleted or merged; restore {} first",
                self.owner
            ))
        })?;
        for id in &before.alias_ids {
            if ENTITY_ALIASES.load(cx.tx, id)?.is_some_and(|it| it.accessor == self.alias.accessor)
            {
                return Err(Error::invalid(
                    "the entity has another alias in this auth method; delete it first",
                ));
            }
        }
        if !can_return(cx, &ENTITY_ALIASES, &self.alias)? {
            return Err(mount_is_gone());
        }
        self.store(cx.tx)?;
        let mut entity = before.clone();
        entity.alias_ids.push(self.alias.id);
        ENTITIES.replace(cx.tx, &before, &entity)?;
        rejoin(cx, &self.rosters, Member::Entity, &entity.id)?;
        cx.outcome.rejoined.push((path("entity", &entity.id, &entity.name), entity.updated_ms));
        cx.outcome.objects =
            vec![id_path("entity", &entity.id), path("entity", &entity.id, &entity.name)];
        policy_store::invalidate_acls(cx.tx)
    }
}
