//! Namespace records and their table.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_barrier::{NamespaceId, Plain, Transaction, VALUE_BYTES_MAX};
use prost::Message;

use crate::{Error, errors, rows};

/// All namespaces below the root, in one row. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
struct TableRecord {
    #[prost(message, repeated, tag = "1")]
    namespaces: Vec<NamespaceRecord>,
}

/// A namespace. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NamespaceRecord {
    /// 16 random bytes.
    #[prost(bytes = "vec", tag = "1")]
    pub id: Vec<u8>,
    /// The full path with a trailing slash, such as `team/build/`.
    #[prost(string, tag = "2")]
    pub path: String,
    /// The parent's ID; empty for the root namespace.
    #[prost(bytes = "vec", tag = "3")]
    pub parent: Vec<u8>,
    /// User-defined metadata.
    #[prost(btree_map = "string, string", tag = "4")]
    pub custom_metadata: BTreeMap<String, String>,
    /// The revision that its creation read. Policies that version 0.1.0 stored up to then grant
    /// nothing in it.
    #[prost(uint64, tag = "5")]
    pub made_after: u64,
    /// The keyed hash of the API unlock key, or empty if it is not locked.
    #[prost(bytes = "vec", tag = "6")]
    pub lock: Vec<u8>,
    /// Whether it is deleted: unreachable, and awaiting cleanup.
    #[prost(bool, tag = "7")]
    pub removed: bool,
    /// Its unseal configuration, if it can be sealed.
    #[prost(message, optional, tag = "8")]
    pub seal: Option<ShareRecord>,
}

/// The key shares of a namespace. While it is sealed, only they can decrypt its secret. Tags are
/// never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ShareRecord {
    /// The number of shares.
    #[prost(uint32, tag = "1")]
    pub shares: u32,
    /// The number of required shares.
    #[prost(uint32, tag = "2")]
    pub threshold: u32,
    /// The secret, encrypted with the key that the shares reconstruct.
    #[prost(bytes = "vec", tag = "4")]
    pub sealed: Vec<u8>,
}

impl NamespaceRecord {
    /// Its ID.
    pub fn id(&self) -> Result<NamespaceId, Error> {
        id_of(&self.id)
    }

    /// Its parent's ID.
    pub fn parent(&self) -> Result<NamespaceId, Error> {
        id_of(&self.parent)
    }

    /// Whether it is the root namespace.
    pub fn is_root(&self) -> bool {
        self.path.is_empty()
    }

    /// Whether its API is locked.
    pub fn is_locked(&self) -> bool {
        !self.lock.is_empty()
    }

    /// Its path relative to `above`, or `None` if it is not a descendant.
    pub fn below(&self, above: &str) -> Option<&str> {
        self.path.strip_prefix(above).filter(|rest| !rest.is_empty())
    }
}

/// An empty ID is the root namespace.
fn id_of(bytes: &[u8]) -> Result<NamespaceId, Error> {
    if bytes.is_empty() {
        return Ok(NamespaceId::ROOT);
    }
    let id = bytes.try_into().map(NamespaceId);
    id.map_err(|_| Error::internal("a namespace's id has the wrong length"))
}

/// All namespaces at one revision of their row.
#[derive(Default)]
pub struct NamespaceTable {
    pub(crate) revision: u64,
    /// Excludes deleted namespaces.
    by_path: BTreeMap<String, Arc<NamespaceRecord>>,
    /// Includes deleted namespaces.
    by_id: BTreeMap<NamespaceId, Arc<NamespaceRecord>>,
}

impl NamespaceTable {
    pub(crate) fn decode(row: Plain) -> Result<Self, Error> {
        let table = TableRecord::decode(row.value)
            .map_err(|error| Error::internal(format!("the namespaces cannot be read: {error}")))?;
        let mut decoded = Self { revision: row.revision, ..Self::default() };
        for namespace in table.namespaces {
            let namespace = Arc::new(namespace);
            decoded.by_id.insert(namespace.id()?, namespace.clone());
            if !namespace.removed {
                decoded.by_path.insert(namespace.path.clone(), namespace);
            }
        }
        Ok(decoded)
    }

    /// Whether only the root namespace exists.
    pub fn is_empty(&self) -> bool {
        self.by_path.is_empty()
    }

    /// The namespace at exactly this path, with its slash.
    pub fn get(&self, path: &str) -> Option<&Arc<NamespaceRecord>> {
        self.by_path.get(path)
    }

    /// Finds a namespace, even one that is being deleted.
    pub fn by_id(&self, id: NamespaceId) -> Option<&Arc<NamespaceRecord>> {
        self.by_id.get(&id)
    }

    /// The path of a namespace, unless it is deleted.
    pub fn path_of(&self, id: NamespaceId) -> Option<&str> {
        let namespace = self.by_id.get(&id).filter(|namespace| !namespace.removed)?;
        Some(&namespace.path)
    }

    /// All descendants of `above`, sorted.
    pub fn below(&self, above: &str) -> impl Iterator<Item = &Arc<NamespaceRecord>> {
        let from = self.by_path.range(above.to_owned()..).map(|(_, namespace)| namespace);
        from.take_while(move |namespace| namespace.path.starts_with(above))
            .filter(move |namespace| namespace.path.len() > above.len())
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

    /// All namespaces that are not deleted.
    pub fn all(&self) -> impl Iterator<Item = &Arc<NamespaceRecord>> {
        self.by_path.values()
    }

    /// A deleted namespace that has no children left.
    pub fn first_removed(&self) -> Option<&Arc<NamespaceRecord>> {
        let removed = self.by_id.values().filter(|namespace| namespace.removed);
        removed.max_by_key(|namespace| namespace.path.len())
    }

    /// The deepest namespace that a path from the root leads into, and the rest of the path.
    pub fn split<'p>(&self, path: &'p str) -> (Option<&Arc<NamespaceRecord>>, &'p str) {
        let (mut found, mut end) = (None, 0);
        for (slash, _) in path.match_indices('/') {
            let Some(namespace) = self.by_path.get(&path[..=slash]) else { break };
            (found, end) = (Some(namespace), slash + 1);
        }
        (found, &path[end..])
    }

    /// Writes the table with its namespaces changed.
    pub fn rewrite(
        &self,
        tx: &mut Transaction,
        change: impl FnOnce(&mut Vec<NamespaceRecord>),
    ) -> Result<(), Error> {
        let mut namespaces = self.by_id.values().map(|one| NamespaceRecord::clone(one)).collect();
        change(&mut namespaces);
        let table = TableRecord { namespaces }.encode_to_vec();
        if table.len() > VALUE_BYTES_MAX {
            return Err(Error::invalid(
                "the namespace table is full; delete namespaces or shorten their custom_metadata",
            ));
        }
        tx.put(&rows::namespaces(), table.into()).map_err(errors::from_barrier)
    }

    /// Writes the table with one namespace changed.
    pub fn change(
        &self,
        tx: &mut Transaction,
        id: &[u8],
        change: impl FnOnce(&mut NamespaceRecord),
    ) -> Result<(), Error> {
        self.rewrite(tx, |all| {
            if let Some(namespace) = all.iter_mut().find(|namespace| namespace.id == id) {
                change(namespace);
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(paths: &[&str]) -> NamespaceTable {
        let namespaces = (1..).zip(paths).map(|(id, path)| NamespaceRecord {
            id: vec![id; 16],
            path: (*path).to_owned(),
            ..NamespaceRecord::default()
        });
        let value = TableRecord { namespaces: namespaces.collect() }.encode_to_vec().into();
        NamespaceTable::decode(Plain { value, revision: 1 }).unwrap()
    }

    /// The layout on disk: a change here loses every tenant.
    #[test]
    fn golden_layout() {
        let mut namespace = NamespaceRecord {
            id: vec![1],
            path: "a/".into(),
            parent: vec![2],
            made_after: 3,
            lock: vec![4],
            removed: true,
            seal: Some(ShareRecord { shares: 5, threshold: 6, sealed: vec![7] }),
            ..NamespaceRecord::default()
        };
        namespace.custom_metadata.insert("k".into(), "v".into());
        let table = TableRecord { namespaces: vec![namespace] };
        assert_eq!(
            hex::encode(table.encode_to_vec()),
            "0a220a01011202612f1a010222060a016b1201762803320104\
             3801420708051006 220107"
                .replace(' ', "")
        );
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
    fn those_below_are_found_at_any_depth_and_no_others() {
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
    fn a_damaged_table_is_a_fault_and_no_panic() {
        let decode = |value: Vec<u8>| {
            NamespaceTable::decode(Plain { value: value.into(), revision: 1 }).is_err()
        };
        assert!(decode(vec![0xff; 4]));
        let short = NamespaceRecord { id: vec![7; 15], ..NamespaceRecord::default() };
        assert!(decode(TableRecord { namespaces: vec![short] }.encode_to_vec()));
    }
}
