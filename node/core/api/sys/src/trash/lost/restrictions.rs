//! Makes a restore check for missing restrictions, as one from the trash does.
//!
//! A lost value counts as deleted at the promotion. So does each restriction that is still a lost
//! value: its [`Guard`] is derived from what it has and the current object lacks.

use std::collections::BTreeMap;

use conclave_barrier::Transaction;
use conclave_kernel::endpoint::Context;
use conclave_kernel::identity::{ENTITIES, ENTITY_ALIASES, GROUP_ALIASES, GROUPS, membership};
use conclave_kernel::restorable::{self, Guard, Holder, Lifted, Outcome};
use conclave_kernel::tokens::Caller;
use conclave_kernel::transaction::{aside, read_each};
use conclave_kernel::trash::Entry;
use conclave_kernel::{Error, policy_store};
use conclave_mount::Storage;
use conclave_mount::lost_value::{self, DIRECTORY};
use conclave_policy::Policy;
use conclave_routes::trash::Identity::{Entity, EntityAlias, Group, GroupAlias};
use conclave_routes::trash::{Family, Kind};
use serde_json::Value;

use super::containers;
use super::stored::{Stored, ValueKey, storage};
use crate::trash::opening::{Opening, Opens};
use crate::trash::scope::{EXAMINED_MAX, Found, Owner, Scope};
use crate::trash::{edits, grants, holders, policy, restore};

/// Stands for the ID of a derived guard, which has no entry in the trash.
pub(in crate::trash) const LOST_ID: &str = "lost";

/// The directories of the system objects that can restrict.
const RESTRICTING: [&str; 5] = [
    "sys/policies/acl",
    "identity/entity",
    "identity/entity-alias",
    "identity/group",
    "identity/group-alias",
];

/// Checks for missing restrictions after `cx.tx` has restored a lost value. If there are any, it
/// fails or closes logins, unless the caller has agreed to wider access. Returns warnings.
pub(super) async fn check(
    cx: &mut Context<'_>,
    scope: &Scope<'_>,
    stored: &Stored,
    to: &str,
    is_agreed: bool,
) -> Result<Vec<String>, Error> {
    let (Stored { found, .. }, before) = (stored, &mut aside(&cx.kernel.barrier, cx.tx));
    let mut inside = None;
    if Kind::of(&found.entry.kind).is_container() {
        containers::stage(before, stored)?;
        inside = Some(restore::contents_scope(scope, before, found, to)?);
    }
    let inner = inside.as_ref().unwrap_or(scope);
    let mut opening = Opening::of(inner, before, found, to, Outcome::default())?;
    Box::pin(narrow(scope, before, cx.tx, stored, &mut opening)).await?;

    let mut entry = found.entry.clone();
    let kept_ms = entry.id.get(..11).and_then(|it| u64::from_str_radix(it, 16).ok());
    let kept_ms = kept_ms.filter(|ms| *ms > 0).unwrap_or(cx.call.now_ms);
    entry.deleted_ms = conclave_lost_writes::fork_before(before, kept_ms)?.unwrap_or(kept_ms);
    // What the repair has deleted was gone in the old cluster too.
    entry.deleter_id = Caller::internal().hash[..DELETER_BYTES].to_vec();
    let check = restore::settle_lost(scope, inside.as_ref(), cx.tx, &opening, entry, to, is_agreed);
    Box::pin(check).await
}

const DELETER_BYTES: usize = 16;

/// Limits `opening` to what this lost value makes usable. [`Opening::of`] takes that from the
/// trash's records, which a lost value does not have, so this uses the value's body.
async fn narrow(
    scope: &Scope<'_>,
    before: &mut Transaction,
    after: &mut Transaction,
    stored: &Stored,
    opening: &mut Opening<'_>,
) -> Result<(), Error> {
    let (Stored { found, value }, body) = (stored, body(stored));
    let mut area = None;
    match (Kind::of(&found.entry.kind).family(), &found.owner) {
        (Family::Policy, None) => parse_policy(found, &body).iter().for_each(|it| {
            opening.narrow_to(it);
        }),
        // Nobody has a new entity before its alias returns.
        (Family::Identity(Entity), None) if ENTITIES.load(before, id_of(stored))?.is_none() => {
            area = Some(Vec::new())
        }
        (Family::Identity(EntityAlias), None) => {
            opening.outcome.objects.push(text(&body["canonical_id"]))
        }
        (Family::Identity(kind @ (Group | GroupAlias)), None) => {
            let id = if kind == Group { id_of(stored).into() } else { text(&body["canonical_id"]) };
            let mut held = conclave_identity_api::lifted_with(after, &[&id])?.policies;
            held.extend(texts(&body["policies"]));
            area = grants::area_of(scope, before, &held).await?;
        }
        (Family::Oidc, None) => area = Some(vec!["identity/oidc/*".into()]),
        (Family::Settings, None) => area = Some(Vec::new()),
        (
            Family::Container(_)
            | Family::Identity(_)
            | Family::Policy
            | Family::Restriction
            | Family::TokenRole
            | Family::Oidc
            | Family::Settings
            | Family::Secret { .. }
            | Family::User
            | Family::Role
            | Family::Rows
            | Family::Other,
            _,
        ) => {
            if opening.opens == Opens::Identity {
                opening.outcome.objects.push(value.row.clone());
            }
            area = grants::area(scope, before, after, found).await?;
        }
    }
    if let Some(area) = area {
        opening.area = area;
    }
    Ok(())
}

/// Derives a guard from each lost value of the transaction's namespace that has a restriction which
/// is missing here. Returns `None` if there are too many values to examine.
pub(in crate::trash) async fn guards(
    scope: &Scope<'_>,
    tx: &mut Transaction,
) -> Result<Option<Vec<Guard>>, Error> {
    let Some(all) = newest(scope, tx).await? else { return Ok(None) };
    let (logins, mut guards) = (logins(&all), Vec::new());
    for stored in &all {
        let tx = &mut aside(&scope.kernel.barrier, tx);
        if let Some(mut guard) = guard(scope, tx, stored, &logins).await? {
            guard.entry = stored.found.entry.clone();
            (guard.entry.id, guard.entry.deleted_ms) = (LOST_ID.into(), scope.call.now_ms);
            guards.push(guard);
        }
        conclave_ports::yield_once().await;
    }
    Ok(Some(guards))
}

/// Stores the guard of a value that is being purged, because its restrictions stay missing.
pub(super) async fn note_purge(
    scope: &Scope<'_>,
    tx: &mut Transaction,
    stored: &Stored,
) -> Result<(), Error> {
    let (own, before) = (&stored.found.entry, &mut aside(&scope.kernel.barrier, tx));
    let mut logins = Logins::new();
    let kind = Kind::of(&own.kind);
    if own.mount.is_empty() && kind.identity().is_some() && !kind.is_alias() {
        logins = self::logins(&newest(scope, before).await?.unwrap_or_default());
    }
    let Some(guard) = guard(scope, before, stored, &logins).await? else { return Ok(()) };
    let mut entry: Entry =
        restorable::make_entry(scope.kernel, scope.call, tx, &own.kind, &own.name)?;
    entry.mount.clone_from(&own.mount);
    guard.store(tx, &entry)
}

/// Loads the newest lost value of each object that can restrict access: policies, identity objects,
/// and everything in auth mounts. Returns `None` if there are too many.
async fn newest(scope: &Scope<'_>, tx: &mut Transaction) -> Result<Option<Vec<Stored>>, Error> {
    let (kernel, table) = (scope.kernel, scope.kernel.mounts.at(tx)?);
    let auth = table.mounts().filter(|it| it.is_auth());
    let owners = auth.filter_map(|it| Owner::new(kernel, it.clone().into()));
    let mut pending = Vec::from_iter(owners.map(|it| (Some(it), String::new())));
    pending.extend(RESTRICTING.map(|it| (None, it.to_owned())));
    let (mut keys, mut examined) = (Vec::new(), 0);
    while let Some((owner, name)) = pending.pop() {
        let directory = format!("{DIRECTORY}/{name}");
        let rows = &mut storage(tx, owner.as_ref());
        let names = rows.list(directory.trim_end_matches('/'), None, EXAMINED_MAX + 1)?.names;
        examined += names.len();
        if examined > 2 * EXAMINED_MAX || names.len() > EXAMINED_MAX {
            return Ok(None);
        }
        let (below, ids): (Vec<_>, Vec<_>) = names.into_iter().partition(|it| it.ends_with('/'));
        for child in below {
            pending.push((owner.clone(), format!("{name}/{child}").trim_matches('/').to_owned()));
        }
        keys.extend(ids.into_iter().max().map(|id| ValueKey { owner, name, id }));
        conclave_ports::yield_once().await;
    }
    let mut all = Vec::new();
    read_each(&kernel.barrier, tx, &keys, |tx, key| {
        // Another request may have restored it meanwhile.
        if storage(tx, key.owner.as_ref()).contains(&lost_value::row(&key.name, &key.id))? {
            all.push(key.clone().load(tx)?);
        }
        Ok(())
    })
    .await?;
    Ok(Some(all))
}

/// The names of the lost aliases, by their entity's ID and their mount's accessor.
type Logins = BTreeMap<String, BTreeMap<String, String>>;

fn logins(all: &[Stored]) -> Logins {
    let mut logins = Logins::new();
    for alias in all.iter().filter(|it| Kind::of(&it.value.kind) == Kind::EntityAlias).map(body) {
        let own = logins.entry(text(&alias["canonical_id"])).or_default();
        own.insert(text(&alias["mount_accessor"]), text(&alias["name"]));
    }
    logins
}

/// Builds a guard for the rules, policies or memberships that a lost value has and the current
/// object lacks. Returns `None` if nothing that may restrict is missing.
async fn guard(
    scope: &Scope<'_>,
    tx: &mut Transaction,
    stored: &Stored,
    logins: &Logins,
) -> Result<Option<Guard>, Error> {
    let (found, body) = (&stored.found, &body(stored));
    match (&found.owner, Kind::of(&found.entry.kind).family()) {
        (Some(owner), _) if owner.mount.is_auth() => {
            of_login_object(scope, tx, owner, &found.entry.name, body).await
        }
        (None, Family::Policy) => of_policy(tx, found, body),
        (None, Family::Identity(Entity)) => of_entity(tx, id_of(stored), body, logins),
        (None, Family::Identity(Group)) => of_group(tx, id_of(stored), body, logins),
        (None, Family::Identity(EntityAlias)) => of_entity_alias(tx, body),
        (None, Family::Identity(GroupAlias)) => of_group_alias(tx, body),
        (Some(_), _)
        | (
            None,
            Family::Container(_)
            | Family::Restriction
            | Family::TokenRole
            | Family::Oidc
            | Family::Settings
            | Family::Secret { .. }
            | Family::User
            | Family::Role
            | Family::Rows
            | Family::Other,
        ) => Ok(None),
    }
}

fn of_policy(tx: &mut Transaction, found: &Found, body: &Value) -> Result<Option<Guard>, Error> {
    let (Some(old), Some(name)) = (parse_policy(found, body), policy::name(&found.entry)) else {
        return Ok(None);
    };
    let (current, mut lifted) = (policy_store::load_parsed(tx, name)?, Lifted::default());
    lifted.rules = edits::lost_rules(&old, current.as_ref());
    Ok((!lifted.rules.is_empty()).then(|| lifting(lifted, current.is_some())))
}

fn of_entity(
    tx: &mut Transaction,
    id: &str,
    body: &Value,
    logins: &Logins,
) -> Result<Option<Guard>, Error> {
    let (current, mut lifted) = (ENTITIES.load(tx, id)?, Lifted::default());
    let own = current.as_ref().map_or(&[][..], |it| &it.policies[..]);
    lifted.policies = lacking(&body["policies"], own);
    lifted.was_disabled =
        body["disabled"] == true && current.as_ref().is_none_or(|it| !it.disabled);
    lifted.ids.extend(current.is_none().then(|| id.to_owned()));
    let holder = holder(tx, id, logins)?;
    let accessors = Vec::from_iter(holder.logins.keys().cloned());
    let is_lacking = lifted != Lifted::default();
    lifted.holders.push(holder);
    Ok(match current {
        Some(_) => is_lacking.then(|| lifting(lifted, false)),
        None if accessors.is_empty() => None,
        None => Some(Guard::of_mounts(accessors).lifting(Some(lifted))),
    })
}

fn of_group(
    tx: &mut Transaction,
    id: &str,
    body: &Value,
    logins: &Logins,
) -> Result<Option<Guard>, Error> {
    let mut lifted = conclave_identity_api::lifted_with(tx, &[id])?;
    let own = GROUPS.load(tx, id)?.map(|it| it.policies);
    let policies = lacking(&body["policies"], own.as_deref().unwrap_or_default());
    let mut absent = [Vec::new(), Vec::new()];
    for (field, absent) in ["member_entity_ids", "member_group_ids"].iter().zip(&mut absent) {
        for member in texts(&body[field]) {
            if membership::direct(tx, &member)?.iter().all(|it| it.id != id) {
                absent.push(member);
            }
        }
    }
    let [entities, groups] = absent;
    if entities.is_empty() && groups.is_empty() {
        // Its members have everything but these policies.
        lifted = Lifted::default();
        if policies.is_empty() {
            return Ok(None);
        }
    } else if groups.is_empty() && (policies.is_empty() || own.is_none()) {
        for member in &entities {
            lifted.holders.push(holder(tx, member, logins)?);
        }
    }
    lifted.ids.extend(own.is_none().then(|| id.to_owned()));
    lifted.policies.extend(policies);
    Ok(Some(lifting(lifted, false)))
}

fn of_entity_alias(tx: &mut Transaction, body: &Value) -> Result<Option<Guard>, Error> {
    let [id, accessor, name] = alias_fields(body);
    if ENTITY_ALIASES.named(tx, &accessor, &name)?.is_some_and(|it| it.owner_id == id) {
        return Ok(None);
    }
    let (mut lifted, mut holder) =
        (conclave_identity_api::lifted_with(tx, &[&id])?, Holder::default());
    (holder.id, holder.logins) = (id, [(accessor.clone(), name)].into());
    lifted.holders.push(holder);
    Ok((!lifted.ids.is_empty()).then(|| Guard::of_mounts(vec![accessor]).lifting(Some(lifted))))
}

fn of_group_alias(tx: &mut Transaction, body: &Value) -> Result<Option<Guard>, Error> {
    let [id, accessor, name] = alias_fields(body);
    let is_current = GROUP_ALIASES.named(tx, &accessor, &name)?.is_some_and(|it| it.owner_id == id);
    let Some(group) = GROUPS.load(tx, &id)?.filter(|_| !is_current) else { return Ok(None) };
    let guard = lifting(conclave_identity_api::lifted_with(tx, &[&id])?, false);
    Ok(Some(guard.needing([conclave_identity_api::trash_path("group", &id, &group.name)])))
}

/// Builds the guard of a lost user, role, mapping, CRL or configuration of an auth mount. A user,
/// role or configuration that is missing altogether needs none, because nobody can log in with it.
async fn of_login_object(
    scope: &Scope<'_>,
    tx: &mut Transaction,
    owner: &Owner,
    name: &str,
    body: &Value,
) -> Result<Option<Guard>, Error> {
    let current = holders::read(scope, tx, &owner.mount, name).await?;
    let mut guard = Guard::of_mounts(vec![owner.mount.accessor.clone()]);
    if name.starts_with("crls/") || name.starts_with("config") {
        let is_lifted = current.map_or(name.starts_with("crls/"), |it| it != *body);
        return Ok(is_lifted.then_some(guard));
    }
    // GitHub's mappings have their policies in `value`.
    let fields = ["token_policies", "policies", "value"];
    let Some(field) = fields.into_iter().find(|it| !body[it].is_null()) else { return Ok(None) };
    guard.is_edit = field == "token_policies";
    if guard.is_edit && current.is_none() {
        return Ok(None);
    }
    let mut lifted = Lifted::default();
    lifted.policies = lacking(&body[field], &texts(&current.unwrap_or_default()[field]));
    Ok((!lifted.policies.is_empty()).then(|| guard.lifting(Some(lifted))))
}

/// Describes an entity with all its logins: the aliases that it has here, and those that are still
/// lost values.
fn holder(tx: &mut Transaction, id: &str, lost: &Logins) -> Result<Holder, Error> {
    let mut holder = Holder::default();
    (holder.id, holder.logins) = (id.into(), lost.get(id).cloned().unwrap_or_default());
    for alias in ENTITIES.load(tx, id)?.iter().flat_map(|it| &it.alias_ids) {
        holder.logins.extend(ENTITY_ALIASES.load(tx, alias)?.map(|it| (it.accessor, it.name)));
    }
    Ok(holder)
}

fn lifting(lifted: Lifted, is_edit: bool) -> Guard {
    let mut guard = Guard::default().lifting(Some(lifted));
    guard.is_edit = is_edit;
    guard
}

fn lacking(old: &Value, own: &[String]) -> Vec<String> {
    texts(old).into_iter().filter(|it| !own.contains(it)).collect()
}

fn parse_policy(found: &Found, body: &Value) -> Option<Policy> {
    Policy::parse(policy::name(&found.entry)?, body["policy"].as_str()?).ok()
}

fn alias_fields(body: &Value) -> [String; 3] {
    ["canonical_id", "mount_accessor", "name"].map(|field| text(&body[field]))
}

/// Returns the ID of a lost entity or group, which is the last segment of its row.
fn id_of(stored: &Stored) -> &str {
    stored.value.row.rsplit('/').next().unwrap_or_default()
}

/// Parses the settings of a lost object. Returns `null` for a secret.
fn body(Stored { value, .. }: &Stored) -> Value {
    value.route.as_ref().and_then(|_| serde_json::from_slice(&value.data).ok()).unwrap_or_default()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Returns the entries of a JSON list, or of a comma-separated string.
fn texts(value: &Value) -> Vec<String> {
    match value {
        Value::Array(all) => all.iter().map(text).collect(),
        _ => text(value).split_terminator(',').map(|it| it.trim().to_owned()).collect(),
    }
}
