//! Rows by id, with an index by what is unique among them.

use std::iter;
use std::marker::PhantomData;

use conclave_barrier::{Path, Transaction};
use prost::Message;
use ring::digest;

use super::checks;
use super::record::{AliasRecord, EntityRecord, GroupRecord};
use crate::canonical::fold_name;
use crate::routes::Ask;
use crate::uuid::is_uuid;
use crate::{Error, errors, rows};

/// What stands on a shelf.
pub(super) trait Kept: Message + Default {
    fn id(&self) -> &str;

    /// What no two on a shelf have in common.
    fn key(&self) -> Key;
}

/// A name, or a name below that of its mount, as it stands in an index: of one length, and the same in
/// every spelling of the name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Key(Vec<String>);

/// The key of an entity or a group.
pub(super) fn name_key(name: &str) -> Key {
    Key(vec![digest(&fold_name(name))])
}

/// The key of an alias.
pub(super) fn alias_key(accessor: &str, name: &str) -> Key {
    Key(vec![digest(accessor), digest(&fold_name(name))])
}

/// Whatever a text is, a row can have this name.
fn digest(text: &str) -> String {
    rows::encode(digest::digest(&digest::SHA256, text.as_bytes()).as_ref())
}

/// One kind of row.
pub(super) struct Shelf<T> {
    /// What one is called in answers.
    what: &'static str,
    /// The directory of the rows, each under its id.
    rows: &'static str,
    /// The directory that finds an id by key.
    index: &'static str,
    kind: PhantomData<fn() -> T>,
}

pub(super) const ENTITIES: Shelf<EntityRecord> = Shelf::new("entity", "entities", "entity-names");
pub(super) const ENTITY_ALIASES: Shelf<AliasRecord> =
    Shelf::new("entity alias", "entity-aliases", "entity-alias-names");
pub(super) const GROUPS: Shelf<GroupRecord> = Shelf::new("group", "groups", "group-names");
pub(super) const GROUP_ALIASES: Shelf<AliasRecord> =
    Shelf::new("group alias", "group-aliases", "group-alias-names");

impl<T: Kept> Shelf<T> {
    const fn new(what: &'static str, rows: &'static str, index: &'static str) -> Self {
        Self { what, rows, index, kind: PhantomData }
    }

    /// What one is called in answers.
    pub(super) fn what(&self) -> &'static str {
        self.what
    }

    /// What a write means by an id, a name, or both: something that is there, or, where only a name
    /// is given that nobody has, something new.
    pub(super) fn meant(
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

    /// What has this id. A text that can be none finds nothing.
    pub(super) fn load(&self, tx: &mut Transaction, id: &str) -> Result<Option<T>, Error> {
        if is_uuid(id) { read(tx, &self.row(id)) } else { Ok(None) }
    }

    /// What has this key.
    pub(super) fn find(&self, tx: &mut Transaction, key: &Key) -> Result<Option<T>, Error> {
        let row = tx.get(&self.place(key)).map_err(errors::from_barrier)?;
        let Some(row) = row else { return Ok(None) };
        let id = std::str::from_utf8(&row.value).unwrap_or_default();
        let found = self.load(tx, id)?;
        found
            .map(Some)
            .ok_or_else(|| Error::internal("an identity index refers to a missing record"))
    }

    /// What the path of a request names by its id.
    pub(super) fn by_id(&self, ask: &mut Ask<'_>) -> Result<Option<T>, Error> {
        let id = ask.name().to_owned();
        self.load(ask.tx, &id)
    }

    /// What the path of a request names by its name.
    pub(super) fn by_name(&self, ask: &mut Ask<'_>) -> Result<Option<T>, Error> {
        // Keys have no blanks around them, and policies have judged the name with its own.
        checks::name(ask.name())?;
        let key = name_key(ask.name());
        self.find(ask.tx, &key)
    }

    /// Puts what is new.
    pub(super) fn add(&self, tx: &mut Transaction, new: &T) -> Result<(), Error> {
        let id = new.id().as_bytes().to_vec();
        tx.put(&self.place(&new.key()), id.into()).map_err(errors::from_barrier)?;
        self.put(tx, new)
    }

    /// Puts what has changed. The key may have changed, too; that it is free is for the caller to
    /// know.
    pub(super) fn replace(&self, tx: &mut Transaction, before: &T, now: &T) -> Result<(), Error> {
        if before.key() == now.key() {
            return self.put(tx, now);
        }
        tx.delete(&self.place(&before.key())).map_err(errors::from_barrier)?;
        self.add(tx, now)
    }

    /// Takes something away.
    pub(super) fn remove(&self, tx: &mut Transaction, old: &T) -> Result<(), Error> {
        tx.delete(&self.place(&old.key()))
            .and_then(|()| tx.delete(&self.row(old.id())))
            .map_err(errors::from_barrier)
    }

    /// Ids behind `after`, sorted.
    pub(super) fn ids(
        &self,
        tx: &mut Transaction,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, Error> {
        let page = tx.list(&rows::identity(&[self.rows]), after, limit);
        Ok(page.map_err(errors::from_barrier)?.names)
    }

    fn put(&self, tx: &mut Transaction, record: &T) -> Result<(), Error> {
        tx.put(&self.row(record.id()), record.encode_to_vec().into()).map_err(errors::from_barrier)
    }

    fn row(&self, id: &str) -> Path {
        rows::identity(&[self.rows, id])
    }

    fn place(&self, key: &Key) -> Path {
        let below = key.0.iter().map(String::as_str);
        rows::identity(&iter::once(self.index).chain(below).collect::<Vec<_>>())
    }
}

impl Shelf<AliasRecord> {
    /// Some of what an auth method says, whichever names they are; none where it says nothing.
    pub(super) fn of_mount(
        &self,
        tx: &mut Transaction,
        accessor: &str,
        limit: usize,
    ) -> Result<Vec<AliasRecord>, Error> {
        let mount = digest(accessor);
        let page = tx.list(&rows::identity(&[self.index, &mount]), None, limit);
        let names = page.map_err(errors::from_barrier)?.names;
        let mut found = Vec::with_capacity(names.len());
        for name in names {
            found.extend(self.find(tx, &Key(vec![mount.clone(), name]))?);
        }
        Ok(found)
    }
}

/// The record in a row.
pub(super) fn read<T: Message + Default>(
    tx: &mut Transaction,
    path: &Path,
) -> Result<Option<T>, Error> {
    let Some(row) = tx.get(path).map_err(errors::from_barrier)? else { return Ok(None) };
    let record = T::decode(row.value).map_err(|error| {
        Error::internal(format!("a record of identity cannot be read: {error}"))
    })?;
    Ok(Some(record))
}

impl Kept for EntityRecord {
    fn id(&self) -> &str {
        &self.id
    }

    fn key(&self) -> Key {
        name_key(&self.name)
    }
}

impl Kept for GroupRecord {
    fn id(&self) -> &str {
        &self.id
    }

    fn key(&self) -> Key {
        name_key(&self.name)
    }
}

impl Kept for AliasRecord {
    fn id(&self) -> &str {
        &self.id
    }

    fn key(&self) -> Key {
        alias_key(&self.accessor, &self.name)
    }
}
