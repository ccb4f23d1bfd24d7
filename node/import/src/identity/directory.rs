//! The entities and groups of all namespaces, in memory as in Vault.

use std::collections::{BTreeMap, BTreeSet};

use super::Namespaces;
use super::records::{Bucket, Entity, Group, Item, LocalAliases};
use crate::protobuf::{self, UNKNOWN_FIELDS};
use crate::snapshot::decompress;
use crate::{Error, Namespace, Result};

/// Entities and groups by ID. Each one's `namespace_id` is that of an imported namespace.
#[derive(Default)]
pub(super) struct Directory {
    pub(super) entities: BTreeMap<String, Entity>,
    pub(super) groups: BTreeMap<String, Group>,
    /// The findings about each entity and group.
    pub(super) notes: BTreeMap<String, BTreeSet<&'static str>>,
    /// Whether an identity or a membership was lost.
    pub(super) is_incomplete: bool,
}

impl Directory {
    pub(super) fn read(namespaces: &Namespaces<'_>) -> Result<Self> {
        let mut directory = Self::default();
        for holder in namespaces.iter() {
            directory.read_buckets(holder, "packer/buckets/", |directory, item| {
                let mut entity: Entity = directory.decode(item)?;
                let namespace = namespaces.of_record(holder, &entity.namespace_id)?;
                entity.namespace_id.clone_from(&namespace.vault_id);
                directory.entities.insert(entity.id.clone(), entity);
                Ok(())
            })?;
            directory.read_buckets(holder, "packer/group/buckets/", |directory, item| {
                let mut group: Group = directory.decode(item)?;
                let namespace = namespaces.of_record(holder, &group.namespace_id)?;
                group.namespace_id.clone_from(&namespace.vault_id);
                directory.groups.insert(group.id.clone(), group);
                Ok(())
            })?;
            holder.identity.discard("casesensitivity", "identity store markers");
        }
        for holder in namespaces.iter() {
            directory.read_buckets(holder, "packer/local-aliases/buckets/", Self::add_local)?;
        }
        Ok(directory)
    }

    pub(super) fn note(&mut self, id: &str, message: &'static str) {
        self.notes.entry(id.to_owned()).or_default().insert(message);
    }

    /// These groups and all groups that contain one of them.
    pub(super) fn with_ancestors<'a>(&'a self, ids: &'a [String]) -> BTreeSet<&'a String> {
        let (mut found, mut open) = (BTreeSet::new(), Vec::from_iter(ids));
        while let Some(id) = open.pop() {
            if found.insert(id) {
                open.extend(self.groups.get(id).into_iter().flat_map(|group| &group.parent_ids));
            }
        }
        found
    }

    fn read_buckets(
        &mut self,
        holder: &Namespace,
        path: &str,
        add: impl Fn(&mut Self, &Item) -> Result,
    ) -> Result {
        for key in holder.identity.keys(path).map(|name| format!("{path}{name}")) {
            let mut read = || -> Result {
                let record = holder.identity.get_raw(&key)?.unwrap_or_default();
                let bucket: Bucket = protobuf::decode(&decompress(&record)?)?;
                bucket.items.iter().try_for_each(|item| match add(self, item) {
                    Err(error @ Error::Discarded(_)) => holder.target.journal.record(&key, error),
                    outcome => outcome,
                })
            };
            read().map_err(|error| {
                let key = conclave_report::printable(&format!("{}identity/{key}", holder.path));
                Error::Fatal(format!("cannot read {key}: {error}; {UNREADABLE}"))
            })?;
        }
        Ok(())
    }

    fn add_local(&mut self, item: &Item) -> Result {
        // A replica also caches entities here, under other IDs.
        if !self.entities.contains_key(&item.id) {
            return Err(Error::Discarded("aliases of deleted entities"));
        }
        let LocalAliases { aliases } = self.decode(item)?;
        self.entities.entry(item.id.clone()).and_modify(|entity| {
            entity.aliases.retain(|known| aliases.iter().all(|local| local.id != known.id));
            entity.aliases.extend(aliases);
        });
        Ok(())
    }

    fn decode<M: prost::Message + Default>(&mut self, item: &Item) -> Result<M> {
        let decoded = protobuf::decode(&item.any.value)?;
        if protobuf::has_unknown_fields(&decoded, &item.any.value) {
            self.note(&item.id, UNKNOWN_FIELDS);
        }
        Ok(decoded)
    }
}

const UNREADABLE: &str = "without its identities, users who are disabled or denied could get access; \
    copy Vault's storage again, or use an earlier snapshot";
