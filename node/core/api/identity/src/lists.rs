//! The lists of entities, groups and aliases, by id and by name.

use std::collections::BTreeMap;

use conclave_barrier::Transaction;
use conclave_kernel::endpoint::Context;
use conclave_kernel::identity::{
    AliasRecord, ENTITIES, ENTITY_ALIASES, EntityRecord, GROUP_ALIASES, GROUPS, GroupRecord,
    Indexed, Table, alias_metadata,
};
use conclave_kernel::mounts::MountTable;
use conclave_kernel::transaction::read_each;
use conclave_kernel::{Error, Response};
use serde::Serialize;
use serde_json::json;

/// Keys in one response; `after` continues.
const RESULTS_MAX: usize = 100_000;

pub(crate) async fn entities_by_id(cx: &mut Context<'_>) -> Result<Response, Error> {
    by_id(cx, &ENTITIES, entity_info).await
}

pub(crate) async fn entities_by_name(cx: &mut Context<'_>) -> Result<Response, Error> {
    by_name(cx, &ENTITIES, |entity| &entity.name, entity_info).await
}

pub(crate) async fn groups_by_id(cx: &mut Context<'_>) -> Result<Response, Error> {
    by_id(cx, &GROUPS, group_info).await
}

pub(crate) async fn groups_by_name(cx: &mut Context<'_>) -> Result<Response, Error> {
    by_name(cx, &GROUPS, |group| &group.name, group_info).await
}

pub(crate) async fn entity_aliases(cx: &mut Context<'_>) -> Result<Response, Error> {
    by_id(cx, &ENTITY_ALIASES, alias_info).await
}

pub(crate) async fn group_aliases(cx: &mut Context<'_>) -> Result<Response, Error> {
    by_id(cx, &GROUP_ALIASES, alias_info).await
}

/// Counts the entities of the namespace.
pub fn count_entities(cx: &mut Context<'_>) -> Result<Response, Error> {
    let total = ENTITIES.ids(cx.tx, None, usize::MAX)?.len();
    Response::json(&json!({"counters": {"entities": {"total": total}}}))
}

/// Builds a record's `key_info`.
type Describe<T> = fn(&mut Transaction, &MountTable, &T) -> Result<Info, Error>;

async fn by_id<T: Indexed>(
    cx: &mut Context<'_>,
    records: &Table<T>,
    describe: Describe<T>,
) -> Result<Response, Error> {
    let page = &cx.request.page;
    let ids = records.ids(cx.tx, page.after.as_deref(), page.names(RESULTS_MAX) + 1)?;
    show(cx, records, ids, Indexed::id, describe).await
}

/// The name index holds hashes, so every page reads all records to find the next names.
async fn by_name<T: Indexed>(
    cx: &mut Context<'_>,
    records: &Table<T>,
    name: fn(&T) -> &str,
    describe: Describe<T>,
) -> Result<Response, Error> {
    let (page, all) = (&cx.request.page, records.ids(cx.tx, None, usize::MAX)?);
    let mut ids_by_name = BTreeMap::new();
    read_each(&cx.kernel.barrier, cx.tx, &all, |tx, id| {
        if let Some(record) = records.load(tx, id)?.filter(|record| page.reaches(name(record))) {
            ids_by_name.insert(name(&record).to_owned(), id.clone());
        }
        if ids_by_name.len() > page.names(RESULTS_MAX) + 1 {
            ids_by_name.pop_last();
        }
        Ok(())
    })
    .await?;
    show(cx, records, ids_by_name.into_values().collect(), name, describe).await
}

/// `ids` has one more item than the page if another page follows.
async fn show<T: Indexed>(
    cx: &mut Context<'_>,
    records: &Table<T>,
    mut ids: Vec<String>,
    key: fn(&T) -> &str,
    describe: Describe<T>,
) -> Result<Response, Error> {
    if ids.is_empty() {
        return Err(Error::not_found());
    }
    let limit = cx.request.page.names(RESULTS_MAX);
    let has_more = ids.len() > limit;
    ids.truncate(limit);
    let (table, mut view) = (cx.kernel.mounts.at(cx.tx)?, ListView::default());
    read_each(&cx.kernel.barrier, cx.tx, &ids, |tx, id| {
        let Some(record) = records.load(tx, id)? else { return Ok(()) };
        view.keys.push(key(&record).to_owned());
        view.key_info.insert(id.clone(), describe(tx, &table, &record)?);
        Ok(())
    })
    .await?;
    Ok(Response { has_more, ..Response::json(&view)? })
}

fn entity_info(
    tx: &mut Transaction,
    table: &MountTable,
    entity: &EntityRecord,
) -> Result<Info, Error> {
    let mut aliases = Vec::with_capacity(entity.alias_ids.len());
    for id in &entity.alias_ids {
        let alias = ENTITY_ALIASES.load(tx, id)?;
        aliases.extend(alias.map(|alias| AliasInfo::new(&alias, table)));
    }
    Ok(Info { name: entity.name.clone(), aliases, ..Info::default() })
}

fn group_info(
    tx: &mut Transaction,
    table: &MountTable,
    group: &GroupRecord,
) -> Result<Info, Error> {
    let alias = GROUP_ALIASES.load(tx, &group.alias_id)?;
    let alias = alias.map(|alias| AliasInfo::new(&alias, table));
    Ok(Info { name: group.name.clone(), alias, ..Info::default() })
}

fn alias_info(
    tx: &mut Transaction,
    table: &MountTable,
    alias: &AliasRecord,
) -> Result<Info, Error> {
    let unless_empty = |pairs: BTreeMap<_, _>| Some(pairs).filter(|pairs| !pairs.is_empty());
    let details = AliasDetails {
        canonical_id: alias.owner_id.clone(),
        custom_metadata: unless_empty(alias.custom_metadata.clone()),
        metadata: unless_empty(alias_metadata::load(tx, &alias.id)?.metadata),
        mount: AliasInfo::new(alias, table).mount,
    };
    Ok(Info { name: alias.name.clone(), details: Some(details), ..Info::default() })
}

#[derive(Serialize, Default)]
struct ListView {
    keys: Vec<String>,
    key_info: BTreeMap<String, Info>,
}

#[derive(Serialize, Default)]
struct Info {
    name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    aliases: Vec<AliasInfo>,
    #[serde(skip_serializing_if = "Option::is_none")]
    alias: Option<AliasInfo>,
    #[serde(flatten)]
    details: Option<AliasDetails>,
}

#[derive(Serialize)]
struct AliasDetails {
    canonical_id: String,
    custom_metadata: Option<BTreeMap<String, String>>,
    metadata: Option<BTreeMap<String, String>>,
    #[serde(flatten)]
    mount: MountInfo,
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
