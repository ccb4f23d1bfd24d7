//! The lists of entities, groups and aliases, by id and by name.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::json;

use super::record::{AliasRecord, EntityRecord, GroupRecord};
use super::shelf::{ENTITIES, ENTITY_ALIASES, GROUP_ALIASES, GROUPS, Kept, Shelf};
use crate::mounts::MountTable;
use crate::routes::Ask;
use crate::{Error, Response};

/// What one answer shows, and what is looked at to sort it by name.
const SHOWN_MAX: usize = 20_000;

pub(super) fn entities_by_id(ask: &mut Ask<'_>) -> Result<Response, Error> {
    by_id(ask, &ENTITIES, entity_info)
}

pub(super) fn entities_by_name(ask: &mut Ask<'_>) -> Result<Response, Error> {
    by_name(ask, &ENTITIES, |entity| &entity.name, entity_info)
}

pub(super) fn groups_by_id(ask: &mut Ask<'_>) -> Result<Response, Error> {
    by_id(ask, &GROUPS, group_info)
}

pub(super) fn groups_by_name(ask: &mut Ask<'_>) -> Result<Response, Error> {
    by_name(ask, &GROUPS, |group| &group.name, group_info)
}

pub(super) fn entity_aliases(ask: &mut Ask<'_>) -> Result<Response, Error> {
    by_id(ask, &ENTITY_ALIASES, alias_info)
}

pub(super) fn group_aliases(ask: &mut Ask<'_>) -> Result<Response, Error> {
    by_id(ask, &GROUP_ALIASES, alias_info)
}

/// How many entities there are.
pub(crate) fn count_entities(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let total = ENTITIES.ids(ask.tx, None, usize::MAX)?.len();
    Response::json(&json!({"counters": {"entities": {"total": total}}}))
}

/// A few words about one.
type About<T> = fn(&mut Ask<'_>, &MountTable, &T) -> Result<Info, Error>;

/// A page of a shelf.
fn by_id<T: Kept>(ask: &mut Ask<'_>, shelf: &Shelf<T>, about: About<T>) -> Result<Response, Error> {
    let (after, limit) = page(ask);
    let mut found = Vec::new();
    for id in few(shelf.ids(ask.tx, Some(&after), limit.min(SHOWN_MAX + 1))?)? {
        found.extend(shelf.load(ask.tx, &id)?);
    }
    show(ask, &found, Kept::id, about)
}

/// The same, sorted by name: all are looked at for any page.
fn by_name<T: Kept>(
    ask: &mut Ask<'_>,
    shelf: &Shelf<T>,
    name: fn(&T) -> &str,
    about: About<T>,
) -> Result<Response, Error> {
    let (after, limit) = page(ask);
    let mut found = Vec::new();
    for id in few(shelf.ids(ask.tx, None, SHOWN_MAX + 1)?)? {
        let record = shelf.load(ask.tx, &id)?;
        found.extend(record.filter(|record| name(record) > after.as_str()));
    }
    found.sort_by(|one, other| name(one).cmp(name(other)));
    found.truncate(limit);
    show(ask, &found, name, about)
}

fn few(ids: Vec<String>) -> Result<Vec<String>, Error> {
    if ids.len() <= SHOWN_MAX {
        return Ok(ids);
    }
    Err(Error::invalid(format!(
        "there are more than {SHOWN_MAX} results; list by ID in pages, with 'limit' and 'after'"
    )))
}

/// With one more than is asked for: the page is cut behind the handler, which then knows that more follow.
fn page(ask: &Ask<'_>) -> (String, usize) {
    let page = &ask.request.page;
    let limit = page.names(usize::MAX);
    (page.after.clone().unwrap_or_default(), if limit < SHOWN_MAX { limit + 1 } else { limit })
}

fn show<T: Kept>(
    ask: &mut Ask<'_>,
    found: &[T],
    key: fn(&T) -> &str,
    about: About<T>,
) -> Result<Response, Error> {
    if found.is_empty() {
        return Err(Error::not_found());
    }
    let table = ask.core.mounts.at(ask.tx)?;
    let mut key_info = BTreeMap::new();
    for record in found {
        key_info.insert(record.id().to_owned(), about(ask, &table, record)?);
    }
    Response::json(&ListView { keys: found.iter().map(key).collect(), key_info })
}

fn entity_info(
    ask: &mut Ask<'_>,
    table: &MountTable,
    entity: &EntityRecord,
) -> Result<Info, Error> {
    let mut aliases = Vec::with_capacity(entity.alias_ids.len());
    for id in &entity.alias_ids {
        let alias = ENTITY_ALIASES.load(ask.tx, id)?;
        aliases.extend(alias.map(|alias| AliasInfo::new(&alias, table)));
    }
    Ok(Info { name: entity.name.clone(), aliases, ..Info::default() })
}

fn group_info(ask: &mut Ask<'_>, table: &MountTable, group: &GroupRecord) -> Result<Info, Error> {
    let alias = GROUP_ALIASES.load(ask.tx, &group.alias_id)?;
    let alias = alias.map(|alias| AliasInfo::new(&alias, table));
    Ok(Info { name: group.name.clone(), alias, ..Info::default() })
}

fn alias_info(_: &mut Ask<'_>, table: &MountTable, alias: &AliasRecord) -> Result<Info, Error> {
    let canonical_id = Some(alias.owner_id.clone());
    let mount = Some(AliasInfo::new(alias, table).mount);
    Ok(Info { name: alias.name.clone(), canonical_id, mount, ..Info::default() })
}

#[derive(Serialize)]
struct ListView<'a> {
    keys: Vec<&'a str>,
    key_info: BTreeMap<String, Info>,
}

#[derive(Serialize, Default)]
struct Info {
    name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    aliases: Vec<AliasInfo>,
    #[serde(skip_serializing_if = "Option::is_none")]
    alias: Option<AliasInfo>,
    #[serde(skip_serializing_if = "Option::is_none")]
    canonical_id: Option<String>,
    #[serde(flatten)]
    mount: Option<MountInfo>,
}

#[derive(Serialize)]
struct AliasInfo {
    id: String,
    name: String,
    #[serde(flatten)]
    mount: MountInfo,
}

#[derive(Serialize)]
struct MountInfo {
    mount_accessor: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    mount_path: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mount_type: Option<String>,
}

impl AliasInfo {
    fn new(alias: &AliasRecord, table: &MountTable) -> Self {
        let mount = table.by_accessor(&alias.accessor);
        Self {
            id: alias.id.clone(),
            name: alias.name.clone(),
            mount: MountInfo {
                mount_accessor: alias.accessor.clone(),
                mount_path: mount.map(|(path, _)| path.to_owned()),
                mount_type: mount.map(|(_, kind)| kind.to_owned()),
            },
        }
    }
}
