//! Makes names and aliases unique. Races and old releases left duplicates in many Vaults.
//!
//! When it is unsealed, Vault merges the entities that share an alias, and so does the import. Vault
//! ignores letter case for this, unless two entities or two groups have the same name. Conclave
//! always ignores it, so aliases that Vault told apart can collide. Neither user may then get the
//! other's policies.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use conclave_kernel::identity::validate;
use conclave_mount::login_name;

use super::directory::Directory;
use super::records::{Alias, Entity};
use crate::protobuf::ms;

/// Afterwards, every name and alias has an index key of its own.
pub(super) fn resolve(directory: &mut Directory, make_id: &dyn Fn() -> String) {
    let entities = directory.entities.values().map(|it| (&it.namespace_id, &it.name));
    let groups = directory.groups.values().map(|it| (&it.namespace_id, &it.name));
    let is_case_sensitive = has_duplicates(entities) || has_duplicates(groups);
    merge_entities(directory, is_case_sensitive);
    separate_entity_aliases(directory, make_id);
    separate_group_aliases(directory, is_case_sensitive);

    let Directory { entities, groups, .. } = directory;
    let entities = entities.values_mut();
    let entities = entities.map(|it| (ms(it.created), &it.id, &it.namespace_id, &mut it.name));
    let groups = groups.values_mut();
    let groups = groups.map(|it| (ms(it.created), &it.id, &it.namespace_id, &mut it.name));
    for (id, message) in [rename("entity", entities), rename("group", groups)].concat() {
        directory.note(&id, message);
    }
}

fn has_duplicates<'a>(mut names: impl Iterator<Item = (&'a String, &'a String)>) -> bool {
    let mut seen = BTreeSet::new();
    names.any(|(namespace_id, name)| !seen.insert((namespace_id, name.to_lowercase())))
}

/// Merges each entity into the oldest one with which it shares an alias.
fn merge_entities(directory: &mut Directory, is_case_sensitive: bool) {
    let key = |alias: &Alias| match is_case_sensitive {
        true => (alias.accessor.clone(), alias.name.clone()),
        false => (alias.accessor.clone(), alias.name.to_lowercase()),
    };
    let mut by_age: Vec<(_, _, Vec<_>)> = (directory.entities.values())
        .map(|it| (ms(it.created), it.id.clone(), it.aliases.iter().map(key).collect()))
        .collect();
    by_age.sort();
    let (mut owners, mut successors) = (BTreeMap::new(), BTreeMap::new());
    for (_, id, keys) in by_age {
        for key in keys {
            let owner = owners.entry(key).or_insert_with(|| id.clone());
            let (from, into) = (follow(&successors, &id), follow(&successors, owner));
            if from != into {
                merge(directory, &from, &into);
                successors.insert(from, into);
            }
        }
    }
    for id in directory.groups.values_mut().flat_map(|group| &mut group.entity_ids) {
        *id = follow(&successors, id);
    }
}

fn follow(successors: &BTreeMap<String, String>, id: &str) -> String {
    let chain = std::iter::successors(Some(id), |id| successors.get(*id).map(String::as_str));
    chain.last().unwrap_or(id).to_owned()
}

fn merge(directory: &mut Directory, from_id: &str, into_id: &str) {
    let Some(from) = directory.entities.remove(from_id) else { return };
    directory.entities.entry(into_id.to_owned()).and_modify(|into| {
        into.is_disabled |= from.is_disabled;
        into.aliases.extend(from.aliases);
        into.policies.extend(from.policies);
        into.merged_ids.extend(from.merged_ids.into_iter().chain([from.id]));
        let known: BTreeSet<_> = into.enrollments.iter().map(|it| it.method_id.clone()).collect();
        let enrollments = from.enrollments.into_iter();
        into.enrollments.extend(enrollments.filter(|it| !known.contains(&it.method_id)));
    });
    directory.note(into_id, MERGED);
}

/// Keeps one of the aliases that have the same index key. A login refuses a name that differs from
/// it in more than letter case. If only the case differs, it is given to a disabled entity.
fn separate_entity_aliases(directory: &mut Directory, make_id: &dyn Fn() -> String) {
    let aliases = directory.entities.values_mut().flat_map(|entity| {
        let owner_id = entity.id.clone();
        let owned = move |alias| Alias { owner_id: owner_id.clone(), ..alias };
        take(&mut entity.aliases).into_iter().map(owned)
    });
    let mut kept = Vec::new();
    for (position, mut alias, others) in by_index_key(aliases) {
        let rivals: Vec<_> = others.iter().filter(|it| it.owner_id != alias.owner_id).collect();
        for other in others.iter().filter(|it| !login_name::is_same(&it.name, &alias.name)) {
            directory.note(&other.owner_id, LOOK_ALIKE);
        }
        if rivals.iter().any(|rival| login_name::is_same(&rival.name, &alias.name)) {
            for contested in rivals.into_iter().chain([&alias]) {
                directory.note(&contested.owner_id, CONTESTED);
            }
            let owner = directory.entities.get(&alias.owner_id);
            let blocker = Entity {
                id: make_id(),
                name: format!("duplicate-alias-{}", alias.id),
                namespace_id: owner.map(|it| it.namespace_id.clone()).unwrap_or_default(),
                created: alias.created,
                updated: alias.updated,
                is_disabled: true,
                ..Entity::default()
            };
            alias.owner_id.clone_from(&blocker.id);
            directory.entities.insert(blocker.id.clone(), blocker);
        }
        kept.push((position, alias));
    }
    kept.sort_by_key(|(position, _)| *position);
    let mut ids = BTreeSet::new();
    for (_, mut alias) in kept {
        if !ids.insert(alias.id.clone()) {
            alias.id = make_id();
        }
        directory.entities.entry(alias.owner_id.clone()).and_modify(|it| it.aliases.push(alias));
    }
}

/// Keeps the group alias that Vault's logins found, unless they also found another one.
fn separate_group_aliases(directory: &mut Directory, is_case_sensitive: bool) {
    let owned = directory
        .groups
        .values_mut()
        .filter_map(|group| Some(Alias { owner_id: group.id.clone(), ..group.alias.take()? }));
    let mut aliases: Vec<_> = owned.collect();
    aliases.sort_by(|one, other| one.id.cmp(&other.id));
    for (_, alias, others) in by_index_key(aliases.into_iter()) {
        for other in &others {
            directory.note(&other.owner_id, GROUP_ALIAS);
        }
        let is_rival =
            |it: &Alias| it.name != alias.name && login_name::is_same(&it.name, &alias.name);
        if is_case_sensitive && others.iter().any(is_rival) {
            directory.note(&alias.owner_id, GROUP_ALIAS);
        } else {
            directory.groups.entry(alias.owner_id.clone()).and_modify(|it| it.alias = Some(alias));
        }
    }
}

/// For each index key: the position of the first alias with a plain name, that alias, and the rest.
fn by_index_key(aliases: impl Iterator<Item = Alias>) -> Vec<(usize, Alias, Vec<Alias>)> {
    let mut found = BTreeMap::new();
    for (position, mut alias) in aliases.enumerate() {
        match found.entry((alias.accessor.clone(), fold(&alias.name))) {
            Entry::Vacant(entry) => {
                entry.insert((position, alias, Vec::new()));
            }
            Entry::Occupied(entry) => {
                let (_, first, others) = entry.into_mut();
                if login_name::is_ambiguous(&first.name) && !login_name::is_ambiguous(&alias.name) {
                    std::mem::swap(first, &mut alias);
                }
                others.push(alias);
            }
        }
    }
    found.into_values().collect()
}

/// Renames the objects whose name is invalid or belongs to an older one, and returns their IDs with
/// the reason. Each item has the creation time, ID, namespace ID and name.
fn rename<'a>(
    kind: &str,
    objects: impl Iterator<Item = (u64, &'a String, &'a String, &'a mut String)>,
) -> Vec<(String, &'static str)> {
    let mut by_age: Vec<_> = objects.collect();
    by_age.sort();
    let (mut seen, mut renamed) = (BTreeSet::new(), Vec::new());
    for (_, id, namespace_id, name) in by_age {
        let is_valid = validate::name(name).is_ok();
        if is_valid && seen.insert((namespace_id, fold(name))) {
            continue;
        }
        let suffixed = Some(format!("{name}-{id}")).filter(|it| validate::name(it).is_ok());
        *name = suffixed.filter(|_| is_valid).unwrap_or_else(|| format!("{kind}_{id}"));
        seen.insert((namespace_id, fold(name)));
        renamed.push((id.clone(), if is_valid { DUPLICATE_NAME } else { INVALID_NAME }));
    }
    renamed
}

/// The form of a name in Conclave's indexes.
fn fold(name: &str) -> String {
    name.trim().to_lowercase()
}

const MERGED: &str = "other entities had the same alias and are merged into this one, as Vault does \
    when it is unsealed; check its policies";
const CONTESTED: &str = "an alias differs from another entity's only in letter case, so it is \
    given to a disabled entity named duplicate-alias-ID; move it to the right entity";
const LOOK_ALIKE: &str = "an alias is left out and its logins are refused, because it differs from \
    another only in whitespace or a look-alike character; correct the user's name";
const GROUP_ALIAS: &str = "the alias is left out, because another group has the same one, so \
    logins do not update the members; combine the groups";
const DUPLICATE_NAME: &str = "its ID is appended to its name, which an older one has too; check the \
    policies that use the name";
const INVALID_NAME: &str = "it is named after its ID, because its name is too long or has \
    surrounding whitespace or invisible characters; check the policies that use the name";
