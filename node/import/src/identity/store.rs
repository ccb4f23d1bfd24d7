//! Writes entities, groups and their aliases and memberships.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::identity::alias_metadata::AliasMetadata;
use conclave_kernel::identity::membership::{self, Member};
use conclave_kernel::identity::{AliasRecord, EntityRecord, GroupRecord, import, validate};

use super::directory::Directory;
use super::records::{Alias, Entity, Group};
use super::{Namespaces, report};
use crate::protobuf::{self, Pair, ms};
use crate::{Error, Namespace, Result};

/// Removes from `directory` the entities that cannot be written.
pub(super) fn all(directory: &mut Directory, namespaces: &Namespaces<'_>) -> Result {
    let mut lost = Vec::new();
    for entity in directory.entities.values() {
        let writer = Writer { directory, namespace: namespaces.get(&entity.namespace_id)? };
        if !writer.object("entity", &entity.id, &entity.name, || writer.entity(entity))? {
            lost.push(entity.id.clone());
        }
    }
    for id in &lost {
        directory.entities.remove(id);
    }
    let mut subgroups: BTreeMap<&String, Vec<&Group>> = BTreeMap::new();
    for group in directory.groups.values() {
        group.parent_ids.iter().for_each(|id| subgroups.entry(id).or_default().push(group));
    }
    let mut is_complete = lost.is_empty();
    for group in directory.groups.values() {
        let writer = Writer { directory, namespace: namespaces.get(&group.namespace_id)? };
        let subgroups = subgroups.remove(&group.id).unwrap_or_default();
        is_complete &=
            writer.object("group", &group.id, &group.name, || writer.group(group, &subgroups))?;
    }
    directory.is_incomplete = !is_complete;
    report_missing_mounts(directory, namespaces)
}

struct Writer<'a> {
    directory: &'a Directory,
    namespace: &'a Namespace,
}

impl Writer<'_> {
    /// Returns whether the entity or group was imported.
    fn object(
        &self,
        kind: &str,
        id: &str,
        name: &str,
        write: impl FnOnce() -> Result,
    ) -> Result<bool> {
        let source = &self.namespace.identity;
        let written = source.object(&format!("{kind}/name/{name}"), || {
            self.directory.notes.get(id).into_iter().flatten().for_each(|note| source.note(note));
            check_id(id).and_then(|()| write())
        })?;
        Ok(written.is_some())
    }

    fn entity(&self, entity: &Entity) -> Result {
        let with_login = |alias: &Alias| {
            let metadata = protobuf::map(&alias.metadata);
            Ok((self.alias(alias)?, AliasMetadata { metadata, updated_ms: ms(alias.updated) }))
        };
        let aliases = entity.aliases.iter().map(with_login).collect::<Result<Vec<_>>>()?;
        let mut merged_ids = entity.merged_ids.clone();
        let mut seen = BTreeSet::from([entity.id.clone()]);
        merged_ids.retain(|id| validate::is_id(id) && seen.insert(id.clone()));
        let record = EntityRecord {
            id: entity.id.clone(),
            name: entity.name.clone(),
            metadata: self.metadata(&entity.metadata),
            policies: self.policies(&entity.policies),
            disabled: entity.is_disabled,
            created_ms: ms(entity.created),
            updated_ms: ms(entity.updated),
            alias_ids: entity.aliases.iter().map(|alias| alias.id.clone()).collect(),
            merged_ids,
        };
        self.namespace.transact(move |_, tx, _| {
            aliases.iter().try_for_each(|(alias, login)| import::entity_alias(tx, alias, login))?;
            import::entity(tx, &record)
        })
    }

    fn group(&self, group: &Group, subgroups: &[&Group]) -> Result {
        let alias = group.alias.as_ref().map(|alias| self.alias(alias)).transpose()?;
        let record = GroupRecord {
            id: group.id.clone(),
            name: group.name.clone(),
            metadata: self.metadata(&group.metadata),
            policies: self.policies(&group.policies),
            external: group.kind == "external",
            created_ms: ms(group.created),
            updated_ms: ms(group.updated),
            alias_id: alias.as_ref().map(|alias| alias.id.clone()).unwrap_or_default(),
            version: group.version.max(1),
            roster: 0,
        };
        self.namespace.transact(move |_, tx, _| import::group(tx, &record, alias.as_ref()))?;

        // Old releases left deleted entities in their groups. Vault ignores them too.
        let entities = group.entity_ids.iter().filter_map(|id| self.directory.entities.get(id));
        let entities = entities.map(|it| (Member::Entity, &it.id, &it.namespace_id));
        let subgroups = subgroups.iter().filter(|it| validate::is_id(&it.id));
        let subgroups = subgroups.map(|it| (Member::Group, &it.id, &it.namespace_id));
        for (kind, id, namespace_id) in entities.chain(subgroups) {
            if *namespace_id != group.namespace_id {
                self.namespace.identity.note(FOREIGN_MEMBERS);
                continue;
            }
            let roster = GroupRecord { id: group.id.clone(), ..GroupRecord::default() };
            let id = id.clone();
            self.namespace.transact(move |_, tx, _| membership::join(tx, &roster, kind, &id))?;
        }
        Ok(())
    }

    /// An alias of a missing mount is kept, because the templates of policies may use it.
    fn alias(&self, alias: &Alias) -> Result<AliasRecord> {
        check_id(&alias.id)?;
        let accessor = self.namespace.accessor(&alias.accessor);
        Ok(AliasRecord {
            id: alias.id.clone(),
            name: alias.name.clone(),
            accessor: accessor.unwrap_or_else(|| alias.accessor.clone()),
            owner_id: alias.owner_id.clone(),
            custom_metadata: self.metadata(&alias.custom_metadata),
            created_ms: ms(alias.created),
            updated_ms: ms(alias.updated),
            merged_from_ids: alias.merged_from_ids.clone(),
        })
    }

    fn metadata(&self, pairs: &[Pair]) -> BTreeMap<String, String> {
        let metadata = protobuf::map(pairs);
        if let Err(limit) = validate::metadata(&metadata) {
            self.note_limit(&limit.message);
        }
        metadata
    }

    fn policies(&self, names: &[String]) -> Vec<String> {
        let (mut valid, mut stored) = (Vec::new(), BTreeSet::new());
        for name in names.iter().filter(|name| !name.trim().is_empty()) {
            let name = &self.namespace.policy_name(name);
            match validate::policies(std::slice::from_ref(name)) {
                Ok(forms) => {
                    stored.extend(forms);
                    valid.push(name.clone());
                }
                Err(error) => self
                    .namespace
                    .identity
                    .note(&format!("a policy is left out: {}; check the others", error.message)),
            }
        }
        if let Err(limit) = validate::policies(&valid) {
            self.note_limit(&limit.message);
        }
        stored.into_iter().collect()
    }

    /// Dropping the excess could drop a denial, so it is stored.
    fn note_limit(&self, limit: &str) {
        let message = format!("imported in full, but {limit}; reduce it at the next update");
        self.namespace.identity.note(&message);
    }
}

fn check_id(id: &str) -> Result {
    validate::is_id(id).then_some(()).ok_or_else(|| Error::failed("an ID is not a UUID"))
}

fn report_missing_mounts(directory: &Directory, namespaces: &Namespaces<'_>) -> Result {
    let mut accessors = BTreeSet::new();
    for entity in directory.entities.values() {
        accessors.extend(entity.aliases.iter().map(|it| (&entity.namespace_id, &it.accessor)));
    }
    for group in directory.groups.values() {
        accessors.extend(group.alias.iter().map(|it| (&group.namespace_id, &it.accessor)));
    }
    for (namespace_id, accessor) in accessors {
        let namespace = namespaces.get(namespace_id)?;
        if namespace.accessor(accessor).is_none() {
            report(namespace, &format!("aliases of {accessor}"), MISSING_MOUNT)?;
        }
    }
    Ok(())
}

const FOREIGN_MEMBERS: &str = "members in other namespaces are left out; give their entities or \
    groups policies in their own namespace";
const MISSING_MOUNT: &str = "the auth method of these aliases was deleted or is not imported, so no \
    login uses them or updates their external groups; set their mount_accessor to its replacement, \
    or delete them";
