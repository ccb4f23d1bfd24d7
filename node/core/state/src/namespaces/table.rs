//! The namespace table.
//!
//! It is sharded in storage and in memory, so a change writes, reads and copies one shard. Every
//! change also writes the head row, whose revision identifies the whole table. Below feature level
//! 3, that row holds all records instead; the first creation after an upgrade splits it.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use conclave_barrier::{NamespaceId, Plain, Transaction, VALUE_BYTES_MAX};
use prost::Message;

use super::record::{HeadRecord, NamespaceRecord, TableRecord, id_of};
use crate::{Error, errors, rows};

/// All namespaces at one revision of the head row.
#[derive(Clone, Default)]
pub struct NamespaceTable {
    pub(crate) revision: u64,
    /// The cluster epoch. Shard versions are comparable only within one epoch.
    epoch: u64,
    /// The version of each stored shard; empty until the table is sharded.
    versions: Vec<u64>,
    /// The namespaces that are not deleted, by path.
    by_path: Shards<String>,
    /// All namespaces, including deleted ones, sharded in the same way as in storage.
    by_id: Shards<NamespaceId>,
    removed: Records<NamespaceId>,
}

type Records<K> = BTreeMap<K, Arc<NamespaceRecord>>;

/// Successive tables share the shards that did not change.
type Shards<K> = BTreeMap<u8, Arc<Records<K>>>;

impl NamespaceTable {
    /// Whether only the root namespace exists.
    pub fn is_empty(&self) -> bool {
        self.by_path.values().all(|shard| shard.is_empty())
    }

    /// The namespace at exactly this path, which must include the trailing slash.
    pub fn get(&self, path: &str) -> Option<&Arc<NamespaceRecord>> {
        self.by_path.get(&shard_of_path(path))?.get(path)
    }

    /// Finds a namespace, even one that is being deleted.
    pub fn by_id(&self, id: NamespaceId) -> Option<&Arc<NamespaceRecord>> {
        self.by_id.get(&shard_of_id(id))?.get(&id)
    }

    /// The path of a namespace, unless it is deleted.
    pub fn path_of(&self, id: NamespaceId) -> Option<&str> {
        let namespace = self.by_id(id).filter(|namespace| !namespace.removed)?;
        Some(&namespace.path)
    }

    /// All descendants of `above`, sorted.
    pub fn below(&self, above: &str) -> impl Iterator<Item = &Arc<NamespaceRecord>> {
        let mut found = Vec::new();
        for shard in self.by_path.values() {
            let from = shard.range::<str, _>((Excluded(above), Unbounded));
            found.extend(from.take_while(|(path, _)| path.starts_with(above)));
        }
        found.sort_by_key(|(path, _)| *path);
        found.into_iter().map(|(_, namespace)| namespace)
    }

    /// Like [`Self::below`], but a locked namespace hides its descendants.
    pub fn listed_below(&self, above: &str) -> impl Iterator<Item = &Arc<NamespaceRecord>> {
        self.below(above).filter(move |one| self.lock_on(one).is_none_or(|lock| lock.id == one.id))
    }

    /// The outermost locked namespace among this one and its ancestors.
    pub fn lock_on(&self, namespace: &NamespaceRecord) -> Option<&Arc<NamespaceRecord>> {
        let own = &namespace.path;
        let mut above = own.match_indices('/').filter_map(|(slash, _)| self.get(&own[..=slash]));
        above.find(|namespace| namespace.is_locked())
    }

    /// All namespaces that are not deleted, sorted.
    pub fn all(&self) -> impl Iterator<Item = &Arc<NamespaceRecord>> {
        self.below("")
    }

    /// The deleted namespaces that await cleanup.
    pub fn removed(&self) -> impl Iterator<Item = &Arc<NamespaceRecord>> {
        self.removed.values()
    }

    /// How much of the table a namespace takes, in bytes.
    pub fn bytes_of(namespace: &NamespaceRecord) -> usize {
        weight(namespace)
    }

    /// A deleted namespace that has no children left.
    pub fn first_removed(&self) -> Option<&Arc<NamespaceRecord>> {
        self.removed().max_by_key(|namespace| namespace.path.len())
    }

    /// Splits a full path into its deepest namespace (`None` for the root) and the remainder.
    pub fn split<'p>(&self, path: &'p str) -> (Option<&Arc<NamespaceRecord>>, &'p str) {
        let (mut found, mut end) = (None, 0);
        for (slash, _) in path.match_indices('/') {
            let Some(namespace) = self.get(&path[..=slash]) else { break };
            (found, end) = (Some(namespace), slash + 1);
        }
        (found, &path[end..])
    }

    /// Whether the namespace exists, and neither it nor an ancestor has its own seal.
    pub(super) fn is_always_unsealed(&self, id: NamespaceId) -> bool {
        id == NamespaceId::ROOT
            || self.by_id(id).is_some_and(|namespace| {
                namespace.seal.is_none()
                    && namespace.parent().is_ok_and(|parent| self.is_always_unsealed(parent))
            })
    }

    /// Makes the commit fail if the namespace or an ancestor has changed, as by a lock or deletion.
    /// The conditions are their shards, so changes to most other namespaces do not conflict.
    pub fn require_unchanged(
        &self,
        tx: &mut Transaction,
        mut id: NamespaceId,
    ) -> Result<(), Error> {
        while let Some(namespace) = self.by_id(id) {
            let row = match self.versions.is_empty() {
                true => rows::namespaces(),
                false => rows::namespace_shard(shard_of_id(id)),
            };
            tx.revision_of(&row).map_err(errors::from_barrier)?;
            id = namespace.parent()?;
        }
        Ok(())
    }

    /// The ID of each namespace that is not deleted, starting after `last` and wrapping around.
    pub(super) fn ids_after(&self, last: NamespaceId) -> impl Iterator<Item = NamespaceId> {
        let (later, earlier) =
            (self.by_id.range(shard_of_id(last)..), self.by_id.range(..=shard_of_id(last)));
        let later = later.flat_map(move |(_, shard)| shard.range((Excluded(last), Unbounded)));
        let earlier = earlier.flat_map(move |(_, shard)| shard.range((Unbounded, Included(last))));
        later.chain(earlier).filter(|(_, namespace)| !namespace.removed).map(|(id, _)| *id)
    }

    /// Writes the table with a new namespace. `feature_level` is the cluster's.
    pub fn insert(
        &self,
        tx: &mut Transaction,
        namespace: NamespaceRecord,
        feature_level: u32,
    ) -> Result<(), Error> {
        if self.versions.is_empty() && feature_level >= SHARDS_LEVEL {
            return self.put_shards(tx, by_shard(self.records().chain([namespace]))?);
        }
        self.rewrite_around(tx, namespace.id()?, |all| all.push(namespace))
    }

    /// Writes the table with one namespace changed.
    pub fn change(
        &self,
        tx: &mut Transaction,
        id: &[u8],
        change: impl FnOnce(&mut NamespaceRecord),
    ) -> Result<(), Error> {
        self.rewrite_around(tx, id_of(id)?, |all| {
            if let Some(namespace) = all.iter_mut().find(|namespace| namespace.id == id) {
                change(namespace);
            }
        })
    }

    /// Writes the table without one namespace.
    pub fn remove(&self, tx: &mut Transaction, id: NamespaceId) -> Result<(), Error> {
        self.rewrite_around(tx, id, |all| all.retain(|namespace| namespace.id != id.0))
    }

    /// Writes the table with any of its namespaces changed. This copies every record.
    pub fn rewrite(
        &self,
        tx: &mut Transaction,
        change: impl FnOnce(&mut Vec<NamespaceRecord>),
    ) -> Result<(), Error> {
        let mut namespaces = self.records().collect();
        change(&mut namespaces);
        if self.versions.is_empty() {
            let table = TableRecord { namespaces }.encode_to_vec();
            if table.len() > VALUE_BYTES_MAX {
                return Err(full());
            }
            return tx.put(&rows::namespaces(), table.into()).map_err(errors::from_barrier);
        }
        let mut shards = by_shard(namespaces.into_iter())?;
        for shard in self.by_id.keys() {
            shards.entry(*shard).or_default();
        }
        shards.retain(|shard, namespaces| !self.shard(*shard).eq(namespaces.iter()));
        self.put_shards(tx, shards)
    }

    /// Decodes the head row, and reads the shards in which it differs from `known`.
    pub(super) fn load(tx: &mut Transaction, row: Plain, known: &Self) -> Result<Self, Error> {
        if row.value.first() != Some(&HEAD_FIRST_BYTE) {
            return Self::decode(row);
        }
        let HeadRecord { versions, .. } = HeadRecord::decode(row.value).map_err(unreadable)?;
        if versions.len() != usize::from(SHARDS) {
            return Err(unreadable("wrong number of shards"));
        }
        // An uncommitted write (revision 0) may have the same shard versions as a different write.
        let epoch = tx.view().epoch();
        let is_comparable = row.revision > 0 && known.epoch == epoch && !known.versions.is_empty();
        let mut table = if is_comparable { known.clone() } else { Self::default() };
        let (mut outdated, mut new) = (Vec::new(), Vec::new());
        for (shard, version) in (0..SHARDS).zip(&versions) {
            if table.versions.get(usize::from(shard)).unwrap_or(&0) == version {
                continue;
            }
            let stored: Option<TableRecord> = rows::read(tx, &rows::namespace_shard(shard))?;
            let mut before: BTreeMap<_, _> = table.shard(shard).map(|one| (&one.id, one)).collect();
            for namespace in stored.unwrap_or_default().namespaces {
                if before.get(&namespace.id) == Some(&&namespace) {
                    before.remove(&namespace.id);
                } else {
                    new.push(namespace);
                }
            }
            outdated.extend(before.into_values().cloned());
        }
        // Removals come first, because a new namespace may reuse a removed one's path.
        outdated.iter().try_for_each(|namespace| table.unindex(namespace))?;
        new.into_iter().try_for_each(|namespace| table.index(namespace))?;
        Ok(Self { revision: row.revision, epoch, versions, ..table })
    }

    fn decode(row: Plain) -> Result<Self, Error> {
        let stored = TableRecord::decode(row.value).map_err(unreadable)?;
        let mut table = Self { revision: row.revision, ..Self::default() };
        stored.namespaces.into_iter().try_for_each(|namespace| table.index(namespace))?;
        Ok(table)
    }

    fn index(&mut self, namespace: NamespaceRecord) -> Result<(), Error> {
        let (id, namespace) = (namespace.id()?, Arc::new(namespace));
        shard_mut(&mut self.by_id, shard_of_id(id)).insert(id, namespace.clone());
        if namespace.removed {
            self.removed.insert(id, namespace);
        } else {
            let path = namespace.path.clone();
            shard_mut(&mut self.by_path, shard_of_path(&path)).insert(path, namespace);
        }
        Ok(())
    }

    fn unindex(&mut self, namespace: &NamespaceRecord) -> Result<(), Error> {
        let id = namespace.id()?;
        shard_mut(&mut self.by_id, shard_of_id(id)).remove(&id);
        if self.removed.remove(&id).is_none() {
            shard_mut(&mut self.by_path, shard_of_path(&namespace.path)).remove(&namespace.path);
        }
        Ok(())
    }

    fn records(&self) -> impl Iterator<Item = NamespaceRecord> {
        self.by_id.keys().flat_map(|shard| self.shard(*shard)).cloned()
    }

    fn shard(&self, shard: u8) -> impl Iterator<Item = &NamespaceRecord> {
        self.by_id.get(&shard).into_iter().flat_map(|records| records.values().map(Arc::as_ref))
    }

    /// Changes the records in the shard of `id`, or the whole table if it is not sharded.
    fn rewrite_around(
        &self,
        tx: &mut Transaction,
        id: NamespaceId,
        change: impl FnOnce(&mut Vec<NamespaceRecord>),
    ) -> Result<(), Error> {
        if self.versions.is_empty() {
            return self.rewrite(tx, change);
        }
        let mut namespaces = self.shard(shard_of_id(id)).cloned().collect();
        change(&mut namespaces);
        self.put_shards(tx, BTreeMap::from([(shard_of_id(id), namespaces)]))
    }

    fn put_shards(
        &self,
        tx: &mut Transaction,
        shards: BTreeMap<u8, Vec<NamespaceRecord>>,
    ) -> Result<(), Error> {
        let mut versions = self.versions.clone();
        versions.resize(SHARDS.into(), 0);
        for (shard, namespaces) in shards {
            let bytes_max = SHARD_BYTES_MAX.max(self.shard(shard).map(weight).sum());
            if namespaces.iter().map(weight).sum::<usize>() > bytes_max {
                return Err(full());
            }
            versions[usize::from(shard)] += 1;
            let row = rows::namespace_shard(shard);
            match namespaces.is_empty() {
                true => tx.delete(&row).map_err(errors::from_barrier)?,
                false => rows::write(tx, &row, &TableRecord { namespaces })?,
            }
        }
        rows::write(tx, &rows::namespaces(), &HeadRecord { format: 1, versions })
    }
}

fn by_shard(
    namespaces: impl Iterator<Item = NamespaceRecord>,
) -> Result<BTreeMap<u8, Vec<NamespaceRecord>>, Error> {
    let mut shards = BTreeMap::<u8, Vec<_>>::new();
    for namespace in namespaces {
        shards.entry(shard_of_id(namespace.id()?)).or_default().push(namespace);
    }
    Ok(shards)
}

fn shard_mut<K: Clone>(shards: &mut Shards<K>, shard: u8) -> &mut Records<K> {
    Arc::make_mut(shards.entry(shard).or_default())
}

/// The shard of an ID, which is part of the stored format. It preserves the order of IDs.
fn shard_of_id(id: NamespaceId) -> u8 {
    id.0[0] >> 2
}

fn shard_of_path(path: &str) -> u8 {
    let mut hasher = DefaultHasher::new();
    path.hash(&mut hasher);
    hasher.finish().to_le_bytes()[0] % SHARDS
}

/// A record's size for the shard limit. It ignores the fields that locking, rekeying and deleting
/// change, so those work in a full table.
fn weight(namespace: &NamespaceRecord) -> usize {
    let metadata = namespace.custom_metadata.iter().map(|(key, value)| key.len() + value.len());
    RECORD_BYTES + namespace.path.len() + metadata.sum::<usize>()
}

fn full() -> Error {
    Error::invalid(
        "the namespace table is full; delete and purge namespaces (see 'sys/trash/usage'), or \
         shorten their custom_metadata",
    )
}

fn unreadable(cause: impl std::fmt::Display) -> Error {
    Error::internal(format!("the namespaces cannot be read: {cause}"))
}

/// The feature level from which the table is sharded.
const SHARDS_LEVEL: u32 = 3;
const SHARDS: u8 = 64;
/// The size limit of one shard. Every node holds all shards in memory.
const SHARD_BYTES_MAX: usize = 256 << 10;
/// The size that is counted for a record, apart from its path and metadata.
const RECORD_BYTES: usize = 256;
/// The protobuf key of `HeadRecord::format`. A `TableRecord` begins with 0x0a or is empty.
const HEAD_FIRST_BYTE: u8 = 0x08;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_visits_each_namespace_once_from_any_start() {
        let paths: Vec<_> = (0..20).map(|number| format!("{number}/")).collect();
        let table = table(&paths.iter().map(String::as_str).collect::<Vec<_>>());
        for last in 0..=21 {
            let met = table.ids_after(NamespaceId([last; 16])).map(|id| id.0[0]);
            assert!(met.eq((last + 1..=20).chain(1..=last.min(20))), "after {last}");
        }
    }

    #[test]
    fn golden_shard_assignment() {
        let shards = [0x00, 0x03, 0x04, 0xff].map(|byte| shard_of_id(NamespaceId([byte; 16])));
        assert_eq!(shards, [0, 0, 1, 63]);
        assert_eq!(rows::namespace_shard(63).segments, ["namespace-shards", "3f"]);
    }

    fn table(paths: &[&str]) -> NamespaceTable {
        let namespaces = (1..).zip(paths).map(|(id, path)| NamespaceRecord {
            id: vec![id; 16],
            path: (*path).to_owned(),
            ..NamespaceRecord::default()
        });
        let value = TableRecord { namespaces: namespaces.collect() }.encode_to_vec().into();
        NamespaceTable::decode(Plain { value, revision: 1 }).unwrap()
    }

    #[test]
    fn a_path_leads_into_the_deepest_namespace() {
        let table = table(&["a/", "a/b/", "c/"]);
        let split = |path| {
            let (found, rest) = table.split(path);
            (found.map_or("", |namespace| namespace.path.as_str()), rest)
        };
        assert_eq!(split("a/b/kv/x"), ("a/b/", "kv/x"));
        assert_eq!(split("a/bc/kv"), ("a/", "bc/kv"));
        assert_eq!(split("b/kv"), ("", "b/kv"));
        assert_eq!(split("a"), ("", "a"));
        assert_eq!(split("kv/a/b/x"), ("", "kv/a/b/x"), "only from the beginning");
    }

    #[test]
    fn below_finds_exactly_the_descendants() {
        let table = table(&["a/", "a/b/", "a/b/c/", "ab/", "b/"]);
        let below = |above: &str| {
            let found = table.below(above).map(|namespace| namespace.path.as_str());
            found.collect::<Vec<_>>()
        };
        assert_eq!(below("a/"), ["a/b/", "a/b/c/"]);
        assert_eq!(below(""), ["a/", "a/b/", "a/b/c/", "ab/", "b/"]);
        assert!(below("b/").is_empty());
    }

    #[test]
    fn a_corrupt_table_is_an_error() {
        let decode = |value: Vec<u8>| {
            NamespaceTable::decode(Plain { value: value.into(), revision: 1 }).is_err()
        };
        assert!(decode(vec![0xff; 4]));
        let short = NamespaceRecord { id: vec![7; 15], ..NamespaceRecord::default() };
        assert!(decode(TableRecord { namespaces: vec![short] }.encode_to_vec()));
    }
}
