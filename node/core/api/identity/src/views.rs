//! Response bodies for entities, groups and aliases.

use std::collections::BTreeMap;

use conclave_kernel::endpoint::Context;
use conclave_kernel::identity::alias_metadata::{self, AliasMetadata};
use conclave_kernel::identity::membership::{self, Above, Member};
use conclave_kernel::identity::validate::written_policies;
use conclave_kernel::identity::{
    AliasRecord, ENTITY_ALIASES, EntityRecord, GROUP_ALIASES, GroupRecord,
};
use conclave_kernel::mounts::MountTable;
use conclave_kernel::namespaces::display_id;
use conclave_kernel::{Error, Response};
use conclave_mount::format_time;
use serde::Serialize;

/// Clients expect `null` for all empty maps and some empty lists.
type Strings<'a> = Option<&'a [String]>;
type Pairs<'a> = Option<&'a BTreeMap<String, String>>;

fn strings(strings: &[String]) -> Strings<'_> {
    (!strings.is_empty()).then_some(strings)
}

fn pairs(pairs: &BTreeMap<String, String>) -> Pairs<'_> {
    (!pairs.is_empty()).then_some(pairs)
}

fn ids(groups: &[GroupRecord]) -> Vec<&str> {
    groups.iter().map(|group| group.id.as_str()).collect()
}

pub(crate) fn entity(cx: &mut Context<'_>, entity: &EntityRecord) -> Result<Response, Error> {
    let Above { direct, inherited } = membership::above(cx.tx, &entity.id)?;
    let mut aliases = Vec::with_capacity(entity.alias_ids.len());
    for id in &entity.alias_ids {
        if let Some(alias) = ENTITY_ALIASES.load(cx.tx, id)? {
            aliases.push((alias, alias_metadata::load(cx.tx, id)?));
        }
    }
    let table = cx.kernel.mounts.at(cx.tx)?;
    let namespace = display_id(&cx.call.location.namespace.id);
    Response::json(&EntityView {
        aliases: aliases
            .iter()
            .map(|(alias, login)| AliasView::new(alias, login, &table, &namespace))
            .collect(),
        creation_time: format_time(entity.created_ms),
        direct_group_ids: ids(&direct),
        disabled: entity.disabled,
        group_ids: ids(&direct).into_iter().chain(ids(&inherited)).collect(),
        id: &entity.id,
        inherited_group_ids: ids(&inherited),
        last_update_time: format_time(entity.updated_ms),
        merged_entity_ids: strings(&entity.merged_ids),
        metadata: pairs(&entity.metadata),
        name: &entity.name,
        namespace_id: &namespace,
        policies: written_policies(&entity.policies),
    })
}

pub(crate) fn group(cx: &mut Context<'_>, group: &GroupRecord) -> Result<Response, Error> {
    let entities = membership::members(cx.tx, group, Member::Entity)?;
    let groups = membership::members(cx.tx, group, Member::Group)?;
    let parents = membership::direct(cx.tx, &group.id)?;
    let parents: Vec<String> = parents.into_iter().map(|group| group.id).collect();
    let alias = GROUP_ALIASES.load(cx.tx, &group.alias_id)?;
    let (no_metadata, table) = (AliasMetadata::default(), cx.kernel.mounts.at(cx.tx)?);
    let namespace = display_id(&cx.call.location.namespace.id);
    Response::json(&GroupView {
        alias: alias.as_ref().map_or(AliasOrNone::None {}, |alias| {
            AliasOrNone::Some(Box::new(AliasView::new(alias, &no_metadata, &table, &namespace)))
        }),
        creation_time: format_time(group.created_ms),
        id: &group.id,
        last_update_time: format_time(group.updated_ms),
        member_entity_ids: strings(&entities),
        member_group_ids: strings(&groups),
        metadata: pairs(&group.metadata),
        modify_index: group.version,
        name: &group.name,
        namespace_id: &namespace,
        parent_group_ids: strings(&parents),
        policies: written_policies(&group.policies),
        kind: if group.external { "external" } else { "internal" },
    })
}

pub(crate) fn alias(cx: &mut Context<'_>, alias: &AliasRecord) -> Result<Response, Error> {
    let (login, table) = (alias_metadata::load(cx.tx, &alias.id)?, cx.kernel.mounts.at(cx.tx)?);
    let namespace = display_id(&cx.call.location.namespace.id);
    Response::json(&AliasView::new(alias, &login, &table, &namespace))
}

pub(crate) fn written_alias(alias: &AliasRecord) -> Result<Response, Error> {
    #[derive(Serialize)]
    struct WrittenView<'a> {
        canonical_id: &'a str,
        id: &'a str,
    }
    Response::json(&WrittenView { canonical_id: &alias.owner_id, id: &alias.id })
}

pub(crate) fn check_accessor(cx: &mut Context<'_>, accessor: &str) -> Result<(), Error> {
    match cx.kernel.mounts.at(cx.tx)?.by_accessor(accessor) {
        Some(_) => Ok(()),
        None => Err(Error::invalid("invalid mount accessor; see 'sys/auth'")),
    }
}

#[derive(Serialize)]
struct EntityView<'a> {
    aliases: Vec<AliasView<'a>>,
    creation_time: String,
    direct_group_ids: Vec<&'a str>,
    disabled: bool,
    group_ids: Vec<&'a str>,
    id: &'a str,
    inherited_group_ids: Vec<&'a str>,
    last_update_time: String,
    merged_entity_ids: Strings<'a>,
    metadata: Pairs<'a>,
    name: &'a str,
    namespace_id: &'a str,
    policies: Vec<&'a String>,
}

#[derive(Serialize)]
struct GroupView<'a> {
    alias: AliasOrNone<'a>,
    creation_time: String,
    id: &'a str,
    last_update_time: String,
    member_entity_ids: Strings<'a>,
    member_group_ids: Strings<'a>,
    metadata: Pairs<'a>,
    modify_index: u64,
    name: &'a str,
    namespace_id: &'a str,
    parent_group_ids: Strings<'a>,
    policies: Vec<&'a String>,
    #[serde(rename = "type")]
    kind: &'a str,
}

/// A missing alias is serialized as `{}`.
#[derive(Serialize)]
#[serde(untagged)]
enum AliasOrNone<'a> {
    Some(Box<AliasView<'a>>),
    None {},
}

#[derive(Serialize)]
struct AliasView<'a> {
    canonical_id: &'a str,
    creation_time: String,
    custom_metadata: Pairs<'a>,
    id: &'a str,
    last_update_time: String,
    local: bool,
    merged_from_canonical_ids: Strings<'a>,
    metadata: Pairs<'a>,
    mount_accessor: &'a str,
    #[serde(flatten)]
    mount: Option<MountName<'a>>,
    name: &'a str,
    namespace_id: &'a str,
}

impl<'a> AliasView<'a> {
    fn new(
        alias: &'a AliasRecord,
        login: &'a AliasMetadata,
        table: &'a MountTable,
        namespace_id: &'a str,
    ) -> Self {
        let mount = MountName::of(alias, table);
        Self {
            canonical_id: &alias.owner_id,
            creation_time: format_time(alias.created_ms),
            custom_metadata: pairs(&alias.custom_metadata),
            id: &alias.id,
            last_update_time: format_time(alias.updated_ms.max(login.updated_ms)),
            local: (mount.as_ref().and_then(|mount| table.get(mount.mount_path)))
                .is_some_and(|mount| mount.local),
            merged_from_canonical_ids: strings(&alias.merged_from_ids),
            metadata: pairs(&login.metadata),
            mount_accessor: &alias.accessor,
            mount,
            name: &alias.name,
            namespace_id,
        }
    }
}

/// Absent if the mount was disabled.
#[derive(Serialize)]
pub(crate) struct MountName<'a> {
    mount_path: &'a str,
    mount_type: &'a str,
}

impl<'a> MountName<'a> {
    pub(crate) fn of(alias: &AliasRecord, table: &'a MountTable) -> Option<Self> {
        let (mount_path, mount_type) = table.by_accessor(&alias.accessor)?;
        Some(Self { mount_path, mount_type })
    }
}
