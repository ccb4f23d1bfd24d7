//! Records by ID, with a unique index by name.

use std::iter;
use std::marker::PhantomData;

use conclave_barrier::{Path, Transaction};
use conclave_policy::fold::fold_name;
use conclave_records::{errors, rows};
use prost::Message;
use ring::digest;

use crate::Error;
use crate::record::{AliasRecord, EntityRecord, GroupRecord};
use crate::validate;

/// A record that a table can store.
pub trait Indexed: Message + Default {
    /// The record's primary key.
    fn id(&self) -> &str;

    /// The record's unique key in the name index.
    fn key(&self) -> Key;
}

/// An index key: the hash of a case-folded name. For an alias, its mount's hash comes first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key(Vec<String>);

/// The index key of an entity's or a group's name.
pub fn name_key(name: &str) -> Key {
    Key(vec![digest(&fold_name(name))])
}

/// The index key of an alias's name, within the mount that has this accessor.
pub fn alias_key(accessor: &str, name: &str) -> Key {
    Key(vec![digest(accessor), digest(&fold_name(name))])
}

/// Hashes any string to a valid row name.
fn digest(text: &str) -> String {
    rows::encode(digest::digest(&digest::SHA256, text.as_bytes()).as_ref())
}

/// The stored entities, groups or aliases, with their name index.
pub struct Table<T> {
    what: &'static str,
    /// The directory of the records, by ID.
    rows: &'static str,
    /// The directory that maps keys to IDs.
    index: &'static str,
    kind: PhantomData<fn() -> T>,
}

/// Entities, by name.
pub const ENTITIES: Table<EntityRecord> = Table::new("entity", "entities", "entity-names");
/// Entity aliases, by mount and name.
pub const ENTITY_ALIASES: Table<AliasRecord> =
    Table::new("entity alias", "entity-aliases", "entity-alias-names");
/// Groups, by name.
pub const GROUPS: Table<GroupRecord> = Table::new("group", "groups", "group-names");
/// Group aliases, by mount and name.
pub const GROUP_ALIASES: Table<AliasRecord> =
    Table::new("group alias", "group-aliases", "group-alias-names");

impl<T: Indexed> Table<T> {
    const fn new(what: &'static str, rows: &'static str, index: &'static str) -> Self {
        Self { what, rows, index, kind: PhantomData }
    }

    /// The name of the record type in messages.
    pub fn what(&self) -> &'static str {
        self.what
    }

    /// The record that a write request identifies by ID, name or both. `None` if it creates one.
    pub fn select(
        &self,
        tx: &mut Transaction,
        id: Option<&str>,
        name: Option<&str>,
    ) -> Result<Option<T>, Error> {
        let by_name = match name.filter(|name| !name.is_empty()) {
            Some(name) => self.find(tx, &name_key(name))?,
            None => None,
        };
        let Some(id) = id.filter(|id| !id.is_empty()) else { return Ok(by_name) };
        let Some(by_id) = self.load(tx, id)? else {
            return Err(Error::invalid(format!("{} not found from id", self.what)));
        };
        if by_name.is_some_and(|other| other.id() != by_id.id()) {
            return Err(Error::invalid(format!("{} name is already in use", self.what)));
        }
        Ok(Some(by_id))
    }

    /// Finds a record by ID.
    pub fn load(&self, tx: &mut Transaction, id: &str) -> Result<Option<T>, Error> {
        if validate::is_id(id) { rows::read(tx, &self.row(id)) } else { Ok(None) }
    }

    /// Finds a record by key.
    pub fn find(&self, tx: &mut Transaction, key: &Key) -> Result<Option<T>, Error> {
        let row = tx.get(&self.index_row(key)).map_err(errors::from_barrier)?;
        let Some(row) = row else { return Ok(None) };
        let id = std::str::from_utf8(&row.value).unwrap_or_default();
        let found = self.load(tx, id)?;
        found
            .map(Some)
            .ok_or_else(|| Error::internal("an identity index refers to a missing record"))
    }

    /// Finds a record by the name in a request path.
    pub fn by_name(&self, tx: &mut Transaction, name: &str) -> Result<Option<T>, Error> {
        // Reject padded names: the index trims them, but the policy check did not.
        validate::name(name)?;
        let key = name_key(name);
        self.find(tx, &key)
    }

    /// Inserts a record.
    pub fn add(&self, tx: &mut Transaction, new: &T) -> Result<(), Error> {
        let id = new.id().as_bytes().to_vec();
        tx.put(&self.index_row(&new.key()), id.into()).map_err(errors::from_barrier)?;
        self.put(tx, new)
    }

    /// Updates a record. The caller must check that a changed key is free.
    pub fn replace(&self, tx: &mut Transaction, before: &T, now: &T) -> Result<(), Error> {
        if before.key() == now.key() {
            return self.put(tx, now);
        }
        tx.delete(&self.index_row(&before.key())).map_err(errors::from_barrier)?;
        self.add(tx, now)
    }

    /// Deletes a record.
    pub fn remove(&self, tx: &mut Transaction, old: &T) -> Result<(), Error> {
        tx.delete(&self.index_row(&old.key()))
            .and_then(|()| tx.delete(&self.row(old.id())))
            .map_err(errors::from_barrier)
    }

    /// The directory of the records, for scans.
    pub fn directory(&self) -> Path {
        rows::identity(&[self.rows])
    }

    /// The sorted IDs that follow `after`.
    pub fn ids(
        &self,
        tx: &mut Transaction,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, Error> {
        let page = tx.list(&self.directory(), after, limit);
        Ok(page.map_err(errors::from_barrier)?.names)
    }

    fn put(&self, tx: &mut Transaction, record: &T) -> Result<(), Error> {
        rows::write(tx, &self.row(record.id()), record)
    }

    fn row(&self, id: &str) -> Path {
        rows::identity(&[self.rows, id])
    }

    fn index_row(&self, key: &Key) -> Path {
        let below = key.0.iter().map(String::as_str);
        rows::identity(&iter::once(self.index).chain(below).collect::<Vec<_>>())
    }
}

impl Table<AliasRecord> {
    /// Up to `limit` aliases of a disabled auth mount, in any order. The cost does not depend on how
    /// many it has.
    pub fn of_mount(
        &self,
        tx: &mut Transaction,
        accessor: &str,
        limit: usize,
    ) -> Result<Vec<AliasRecord>, Error> {
        let mount = digest(accessor);
        let page = tx.scan(&rows::identity(&[self.index, &mount]), limit);
        let names = page.map_err(errors::from_barrier)?.names;
        let mut found = Vec::with_capacity(names.len());
        for name in names {
            found.extend(self.find(tx, &Key(vec![mount.clone(), name]))?);
        }
        Ok(found)
    }
}

impl Indexed for EntityRecord {
    fn id(&self) -> &str {
        &self.id
    }

    fn key(&self) -> Key {
        name_key(&self.name)
    }
}

impl Indexed for GroupRecord {
    fn id(&self) -> &str {
        &self.id
    }

    fn key(&self) -> Key {
        name_key(&self.name)
    }
}

impl Indexed for AliasRecord {
    fn id(&self) -> &str {
        &self.id
    }

    fn key(&self) -> Key {
        alias_key(&self.accessor, &self.name)
    }
}
