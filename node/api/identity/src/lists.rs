//! The lists of entities, groups and aliases, by id and by name.

use std::collections::BTreeMap;

use conclave_kernel::identity::{
    AliasRecord, ENTITIES, ENTITY_ALIASES, EntityRecord, GROUP_ALIASES, GROUPS, GroupRecord,
    Indexed, Table,
};
use conclave_kernel::mounts::MountTable;
use conclave_kernel::router::Context;
use conclave_kernel::{Error, Response};
use serde::Serialize;
use serde_json::json;

/// Limits both a response and the records loaded to sort by name.
const RESULTS_MAX: usize = 20_000;

pub(crate) fn entities_by_id(cx: &mut Context<'_>) -> Result<Response, Error> {
    by_id(cx, &ENTITIES, entity_info)
}

pub(crate) fn entities_by_name(cx: &mut Context<'_>) -> Result<Response, Error> {
    by_name(cx, &ENTITIES, |entity| &entity.name, entity_info)
}

pub(crate) fn groups_by_id(cx: &mut Context<'_>) -> Result<Response, Error> {
    by_id(cx, &GROUPS, group_info)
}

pub(crate) fn groups_by_name(cx: &mut Context<'_>) -> Result<Response, Error> {
    by_name(cx, &GROUPS, |group| &group.name, group_info)
}

pub(crate) fn entity_aliases(cx: &mut Context<'_>) -> Result<Response, Error> {
    by_id(cx, &ENTITY_ALIASES, alias_info)
}

pub(crate) fn group_aliases(cx: &mut Context<'_>) -> Result<Response, Error> {
    by_id(cx, &GROUP_ALIASES, alias_info)
}

/// Counts the entities of the namespace.
pub fn count_entities(cx: &mut Context<'_>) -> Result<Response, Error> {
    let total = ENTITIES.ids(cx.tx, None, usize::MAX)?.len();
    Response::json(&json!({"counters": {"entities": {"total": total}}}))
}

/// Builds a record's `key_info`.
type Describe<T> = fn(&mut Context<'_>, &MountTable, &T) -> Result<Info, Error>;

fn by_id<T: Indexed>(
    cx: &mut Context<'_>,
    records: &Table<T>,
    describe: Describe<T>,
) -> Result<Response, Error> {
    let (after, limit) = page(cx);
    let mut found = Vec::new();
    for id in check_count(records.ids(cx.tx, Some(&after), limit.min(RESULTS_MAX + 1))?)? {
        found.extend(records.load(cx.tx, &id)?);
    }
    show(cx, &found, Indexed::id, describe)
}

/// Every page loads all records in order to sort them.
fn by_name<T: Indexed>(
    cx: &mut Context<'_>,
    records: &Table<T>,
    name: fn(&T) -> &str,
    describe: Describe<T>,
) -> Result<Response, Error> {
    let (after, limit) = page(cx);
    let mut found = Vec::new();
    for id in check_count(records.ids(cx.tx, None, RESULTS_MAX + 1)?)? {
        let record = records.load(cx.tx, &id)?;
        found.extend(record.filter(|record| name(record) > after.as_str()));
    }
    found.sort_by(|one, other| name(one).cmp(name(other)));
    found.truncate(limit);
    show(cx, &found, name, describe)
}

fn check_count(ids: Vec<String>) -> Result<Vec<String>, Error> {
    if ids.len() <= RESULTS_MAX {
        return Ok(ids);
    }
    Err(Error::invalid(format!(
        "there are more than {RESULTS_MAX} results; list by ID in pages, with 'limit' and 'after'"
    )))
}

/// Includes one extra item, so the pipeline can detect a next page when it truncates.
fn page(cx: &Context<'_>) -> (String, usize) {
    let page = &cx.request.page;
    let limit = page.names(usize::MAX);
    (page.after.clone().unwrap_or_default(), if limit < RESULTS_MAX { limit + 1 } else { limit })
}

fn show<T: Indexed>(
    cx: &mut Context<'_>,
    found: &[T],
    key: fn(&T) -> &str,
    describe: Describe<T>,
) -> Result<Response, Error> {
    if found.is_empty() {
        return Err(Error::not_found());
    }
    let table = cx.kernel.mounts.at(cx.tx)?;
    let mut key_info = BTreeMap::new();
    for record in found {
        key_info.insert(record.id().to_owned(), describe(cx, &table, record)?);
    }
    Response::json(&ListView { keys: found.iter().map(key).collect(), key_info })
}

fn entity_info(
    cx: &mut Context<'_>,
    table: &MountTable,
    entity: &EntityRecord,
) -> Result<Info, Error> {
    let mut aliases = Vec::with_capacity(entity.alias_ids.len());
    for id in &entity.alias_ids {
        let alias = ENTITY_ALIASES.load(cx.tx, id)?;
        aliases.extend(alias.map(|alias| AliasInfo::new(&alias, table)));
    }
    Ok(Info { name: entity.name.clone(), aliases, ..Info::default() })
}

fn group_info(
    cx: &mut Context<'_>,
    table: &MountTable,
    group: &GroupRecord,
) -> Result<Info, Error> {
    let alias = GROUP_ALIASES.load(cx.tx, &group.alias_id)?;
    let alias = alias.map(|alias| AliasInfo::new(&alias, table));
    Ok(Info { name: group.name.clone(), alias, ..Info::default() })
}

fn alias_info(_: &mut Context<'_>, table: &MountTable, alias: &AliasRecord) -> Result<Info, Error> {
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
