//! `sys/namespaces`: creates, lists, locks and deletes child namespaces.

pub mod import;
pub(crate) mod rekey;
mod seal;
mod shares;

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use conclave_barrier::{HashPurpose, NamespaceId, NamespaceKeys, Transaction};
use conclave_kernel::endpoint::{self, Context, Endpoint, get, post};
use conclave_kernel::ids::{self, format_uuid};
use conclave_kernel::leases::{self, BulkRevocation};
use conclave_kernel::namespaces::{self, NamespaceRecord, NamespaceTable};
use conclave_kernel::routing::{self, UNLOCK_PATH};
use conclave_kernel::{Error, Kernel, Response, authorization, errors, mounts, quotas, rows};
use conclave_mount::effects::{CHANGES, DELETES, SHOWS};
use conclave_mount::fields::StringMap;
use conclave_policy::{AccessRequest, Capability};
use conclave_routes::consequences::{Consequence, Kind};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use zeroize::Zeroizing;

use crate::key_shares::PgpKeys;
use crate::trash;

pub(crate) fn routes() -> Vec<Endpoint> {
    specific_routes().into_iter().chain(record_routes()).collect()
}

/// They come first, because `sys/namespaces/*path` matches most of their paths too.
fn specific_routes() -> Vec<Endpoint> {
    vec![
        endpoint::list("sys/namespaces", "List child namespaces.", list)
            .does(SHOWS.user_data(&["custom_metadata"])),
        endpoint::scan("sys/namespaces", "List all descendant namespaces.", scan)
            .does(SHOWS.user_data(&["custom_metadata"])),
        post("sys/namespaces/api-lock/lock", "Lock this namespace and its descendants.", lock)
            .does(CHANGES.secret(&["unlock_key"]).locking_out(LOCKED))
            .removes(),
        post("sys/namespaces/api-lock/lock/*path", "Lock a namespace and its descendants.", lock)
            .does(CHANGES.on(NAMESPACE).secret(&["unlock_key"]).locking_out(LOCKED))
            .removes(),
        post(UNLOCK_PATH, "Unlock this namespace.", unlock)
            .does(CHANGES.secret(&["unlock_key"]))
            .controls(),
        post("sys/namespaces/api-lock/unlock/*path", "Unlock a namespace.", unlock)
            .does(CHANGES.on(NAMESPACE).secret(&["unlock_key"]))
            .controls(),
        get("sys/namespaces/*path/seal-status", "Read a namespace's seal status.", seal::status)
            .does(SHOWS),
        post("sys/namespaces/*path/seal", "Seal a namespace on every node.", seal::seal)
            .does(CHANGES.on(NAMESPACE).locking_out(SEALED))
            .removes()
            .sudo(),
        post(
            "sys/namespaces/*path/unseal",
            "Submit an unseal key share of a namespace.",
            seal::unseal,
        )
        .does(CHANGES.on(NAMESPACE).secret(&["key"]))
        .controls(),
        get(
            "sys/namespaces/*path/rotate/root/init",
            "Read the progress of a namespace's rekey.",
            rekey::read_progress,
        )
        .does(SHOWS)
        .writes(),
        post(
            "sys/namespaces/*path/rotate/root/init",
            "Start a rekey of a namespace.",
            rekey::start,
        )
        .does(CHANGES.on(NAMESPACE)),
        endpoint::delete(
            "sys/namespaces/*path/rotate/root/init",
            "Cancel a namespace's rekey.",
            rekey::cancel,
        )
        .does(CHANGES.on(NAMESPACE)),
        post(
            "sys/namespaces/*path/rotate/root/update",
            "Submit a key share for a namespace's rekey.",
            rekey::submit,
        )
        .does(CHANGES.on(NAMESPACE).secret(&["key", "keys", "keys_base64"])),
        post(
            "sys/namespaces/*path/rotate/root/verify",
            "Submit a namespace's new key share for verification.",
            rekey::verify,
        )
        .does(CHANGES.on(NAMESPACE).secret(&["key", "keys", "keys_base64"])),
        endpoint::delete(
            "sys/namespaces/*path/delete-sealed",
            "Delete a sealed namespace. Its leases are not revoked.",
            seal::delete,
        )
        .does(DELETES.on(NAMESPACE).erasing(FORGOTTEN))
        .sudo(),
    ]
}

fn record_routes() -> Vec<Endpoint> {
    vec![
        get("sys/namespaces/*path", "Read a namespace.", read)
            .does(SHOWS.user_data(&["custom_metadata"])),
        post("sys/namespaces/*path", "Create a namespace.", write)
            .does(CHANGES.secret(&["key_shares"]).user_data(&["custom_metadata"])),
        endpoint::patch("sys/namespaces/*path", "Update a namespace's metadata.", patch)
            .does(CHANGES.user_data(&["custom_metadata"])),
        endpoint::delete(
            "sys/namespaces/*path",
            "Delete a namespace and everything in it.",
            delete,
        )
        .does(DELETES.locking_out("all tokens and leases of the namespace are revoked")),
        get(
            "sys/internal/ui/namespaces",
            "List the child namespaces that are visible to the caller.",
            names,
        )
        .does(SHOWS)
        .public(),
    ]
}

const NAMESPACE: &str = "sys/namespaces/*path";

/// Names that would collide with API paths.
const RESERVED: [&str; 6] = ["root", "sys", "audit", "auth", "cubbyhole", "identity"];

const METADATA_KEYS_MAX: usize = 64;
const METADATA_BYTES_MAX: usize = 4096;

fn list(cx: &mut Context<'_>) -> Result<Response, Error> {
    listed(cx, |_, below| below.matches('/').count() == 1)
}

/// Omits descendants whose own management path is denied; see [`managed_path`]. The current ACL
/// suffices, because a deny also covers namespaces newer than its policy.
fn scan(cx: &mut Context<'_>) -> Result<Response, Error> {
    listed(cx, |cx, below| match below.trim_end_matches('/').rsplit_once('/') {
        Some((above, name)) => !cx.hides(&format!("{above}/sys/namespaces/{name}")),
        None => true,
    })
}

fn listed(
    cx: &mut Context<'_>,
    is_shown: impl Fn(&Context<'_>, &str) -> bool,
) -> Result<Response, Error> {
    let here = &cx.call.location.namespace.path;
    let table = cx.kernel.namespaces.at(cx.tx)?;
    let below = table.listed_below(here).filter_map(|one| Some((one.below(here)?, one)));
    let shown = below.filter(|(path, _)| is_shown(cx, path));
    let key_info: BTreeMap<_, _> = shown.map(|(path, one)| (path, View::new(one))).collect();
    if key_info.is_empty() {
        return Err(Error::not_found());
    }
    Response::json(&json!({"keys": key_info.keys().collect::<Vec<_>>(), "key_info": key_info}))
}

fn names(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (kernel, call, tx) = (cx.kernel, cx.call, &mut *cx.tx);
    if call.request.token.is_none() {
        return Response::json(&json!({"keys": []}));
    }
    let access = call.child_access(kernel, tx)?;
    let keys = access.namespaces(&call.location.namespace.path)?;
    Response::json(&json!({ "keys": keys }))
}

fn read(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (table, path) = (cx.kernel.namespaces.at(cx.tx)?, managed_path(cx)?);
    let namespace = table.get(&path).ok_or_else(Error::not_found)?;
    Response::json(&View::new(namespace))
}

/// Creates a namespace or updates its metadata.
fn write(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let Body { custom_metadata, seal, pgp_keys } = body;
    pgp_keys.refuse_for_namespace()?;
    let metadata = custom_metadata.map(|StringMap(metadata)| metadata);
    metadata.as_ref().map_or(Ok(()), check_metadata)?;
    let plan = shares::parse_plan(seal.as_deref().unwrap_or_default())?;
    let (table, path) = (cx.kernel.namespaces.at(cx.tx)?, managed_path(cx)?);
    if let Some(known) = table.get(&path) {
        if plan.is_some() {
            return Err(Error::invalid(
                "the namespace already exists, and its seal cannot be changed",
            ));
        }
        let custom_metadata = metadata.unwrap_or_else(|| known.custom_metadata.clone());
        let known = NamespaceRecord { custom_metadata, ..NamespaceRecord::clone(known) };
        table.change(cx.tx, &known.id, |one| one.clone_from(&known))?;
        return Response::json(&View::new(&known));
    }
    trash::usage::check_room(&table, &path)?;
    let ports = &cx.kernel.ports;
    let (id, secret) = (NamespaceId(ports.random()), Zeroizing::new(ports.random()));
    let split = plan.map(|plan| shares::split(cx.kernel, plan, id, &secret));
    let (seal, shares) = split.transpose()?.unzip();
    let new = NamespaceRecord {
        id: id.0.to_vec(),
        path,
        custom_metadata: metadata.unwrap_or_default(),
        seal,
        ..NamespaceRecord::default()
    };
    let namespace = create(cx.kernel, cx.tx, &table, new, &secret)?;
    seal::with_shares(&View::new(&namespace), shares.as_deref())
}

/// Writes the secret, mount table and record in one log entry.
fn create(
    kernel: &Kernel,
    tx: &mut Transaction,
    table: &NamespaceTable,
    new: NamespaceRecord,
    secret: &[u8; NamespaceKeys::SECRET_BYTES],
) -> Result<NamespaceRecord, Error> {
    let here = tx.namespace();
    let split = new.path.trim_end_matches('/').rfind('/').map_or(0, |slash| slash + 1);
    let (above, name) = new.path.split_at(split);
    let parent = parent_at(table, above)?;
    kernel.enter(tx, parent)?;
    check_name(kernel, tx, name)?;
    let id = new.id()?;
    let row = rows::namespace_secret(id);
    tx.put(&row, secret.to_vec().into()).map_err(errors::from_barrier)?;
    tx.enter(Some(Arc::new(NamespaceKeys::new(id, secret))));
    mounts::create_table(tx)?;
    kernel.enter(tx, here)?;
    let namespace = NamespaceRecord {
        parent: namespaces::stored_id(parent),
        made_after: tx.view().revision(),
        ..new
    };
    table.insert(tx, namespace.clone(), kernel.operator.feature_level())?;
    Ok(namespace)
}

fn parent_at(table: &NamespaceTable, above: &str) -> Result<NamespaceId, Error> {
    if above.is_empty() {
        return Ok(NamespaceId::ROOT);
    }
    let parent = table.get(above).ok_or_else(|| {
        Error::invalid(format!("there is no namespace {above:?}; create the parent first"))
    })?;
    parent.id()
}

/// Rejects reserved names and mount conflicts. The transaction must be in the parent namespace.
fn check_name(kernel: &Kernel, tx: &mut Transaction, name: &str) -> Result<(), Error> {
    let bare = name.trim_end_matches('/');
    if RESERVED.contains(&bare) {
        return Err(Error::invalid(format!("{bare:?} is reserved; choose another name")));
    }
    match kernel.mounts.at(tx)?.conflict(name) {
        Some(there) => Err(Error::invalid(format!("path is already in use at {}", there.path))),
        None => Ok(()),
    }
}

fn patch(cx: &mut Context<'_>, Changes { custom_metadata }: Changes) -> Result<Response, Error> {
    let (table, path) = (cx.kernel.namespaces.at(cx.tx)?, managed_path(cx)?);
    let mut namespace = NamespaceRecord::clone(table.get(&path).ok_or_else(Error::not_found)?);
    if custom_metadata == Some(None) {
        namespace.custom_metadata.clear();
    }
    for (key, value) in custom_metadata.flatten().unwrap_or_default() {
        match value {
            Some(value) => drop(namespace.custom_metadata.insert(key, value)),
            None => drop(namespace.custom_metadata.remove(&key)),
        }
    }
    check_metadata(&namespace.custom_metadata)?;
    table.change(cx.tx, &namespace.id, |one| one.clone_from(&namespace))?;
    Response::json(&View::new(&namespace))
}

/// The commit makes the namespace unreachable. Cleanup continues in the background.
fn delete(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (table, path) = (cx.kernel.namespaces.at(cx.tx)?, managed_path(cx)?);
    // Deletion is idempotent.
    let Some(namespace) = table.get(&path) else { return Ok(Response::empty()) };
    if let Some(below) = table.below(&path).next() {
        return Err(Error::invalid(format!(
            "cannot delete a namespace that has child namespaces; delete {:?} first",
            below.path
        )));
    }
    let mut warnings = trash::namespace::keep(cx, namespace)?;
    if cx.is_plan() && rows::read::<()>(cx.tx, &rows::retained_namespace(&namespace.id))?.is_none()
    {
        let message = format!("the trash will not keep {path}, so its data is erased for good");
        cx.state(Consequence::new(Kind::Erased, message));
    }
    if let Some(notice) = crate::key_notices::of_namespace(cx.kernel, namespace.id()?) {
        cx.state(Consequence::new(Kind::RemovedKey, notice).asking(false));
    }
    warnings.extend(crate::sync_warnings::of_deletion(cx.kernel, namespace.id()?));
    warnings.extend(crate::sync_warnings::of_blocks(cx.kernel, namespace.id()?));
    mark_removed(cx, &table, namespace, false)?;
    let response = Response::json(&json!({"status": "in-progress"}))?;
    Ok(Response { goes_on: true, warnings, ..response })
}

fn mark_removed(
    cx: &mut Context<'_>,
    table: &NamespaceTable,
    namespace: &NamespaceRecord,
    force_revocation: bool,
) -> Result<(), Error> {
    let id = namespace.id()?;
    if leases::any_in(cx.tx, id)? {
        let all =
            BulkRevocation::below(&cx.call.unique, (id, ""), cx.call.now_ms, force_revocation);
        leases::schedule(cx.tx, &all)?;
    }
    quotas::follow_mount(cx.tx, &namespace.path, None)?;
    table.change(cx.tx, &namespace.id, |one| one.removed = true)
}

/// The unlock key is returned only once.
fn lock(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (table, path) = (cx.kernel.namespaces.at(cx.tx)?, locked_path(cx)?);
    let namespace = known(&table, &path)?;
    if namespace.is_locked() {
        return Err(Error::invalid("the namespace is already locked"));
    }
    let key = ids::make_base62(&cx.kernel.ports);
    let hash = unlock_hash(cx.kernel, &key);
    table.change(cx.tx, &namespace.id, |one| one.lock = hash)?;
    Response::json(&json!({"unlock_key": key.as_str()}))
}

/// A root token needs no key.
fn unlock(cx: &mut Context<'_>, Unlock { unlock_key }: Unlock) -> Result<Response, Error> {
    let (table, path) = (cx.kernel.namespaces.at(cx.tx)?, locked_path(cx)?);
    let namespace = known(&table, &path)?;
    if !namespace.is_locked() {
        return Err(Error::invalid("the namespace is not locked"));
    }
    let key = Zeroizing::new(unlock_key.unwrap_or_default());
    let is_correct =
        verify_slices_are_equal(&unlock_hash(cx.kernel, &key), &namespace.lock).is_ok();
    if !cx.acl().is_root() && !is_correct {
        return Err(Error::invalid("incorrect 'unlock_key'"));
    }
    table.change(cx.tx, &namespace.id, |one| one.lock.clear())?;
    Ok(Response::empty())
}

fn known<'t>(table: &'t NamespaceTable, path: &str) -> Result<&'t Arc<NamespaceRecord>, Error> {
    if path.is_empty() {
        return Err(Error::invalid("the root namespace cannot be locked; seal the nodes instead"));
    }
    table.get(path).ok_or_else(namespaces::not_found)
}

/// The space separates domains: no other input of this hash contains one.
fn unlock_hash(kernel: &Kernel, key: &str) -> Vec<u8> {
    let text = Zeroizing::new(format!("unlock {key}"));
    kernel.barrier.keyed_hash(HashPurpose::Token, text.as_bytes()).to_vec()
}

/// The target namespace's full path, with a trailing slash. A request for `a/b` is also authorized
/// at `a/sys/namespaces/b`, so that it cannot bypass a lock or deny on `a/`.
fn managed_path(cx: &mut Context<'_>) -> Result<String, Error> {
    let (kernel, call, route) = (cx.kernel, cx.call, cx.route);
    let named = cx.name().to_owned();
    if let Some((above, name)) = named.rsplit_once('/') {
        let own = format!("{above}/{}", route.pattern.replace("*path", name));
        let table = kernel.namespaces.at(cx.tx)?;
        let (parent, own) = call.location.follow(&table, &own);
        routing::check_unlocked(&table, &parent, own)?;
        let acl =
            authorization::token_acl(kernel, &cx.caller()?.record, &parent, call.now_ms, cx.tx)?;
        let access = AccessRequest::new(own, Capability::of(cx.request.operation, true));
        if !acl.decide(&AccessRequest { needs_sudo: route.sudo, ..access }).allowed {
            return Err(errors::permission_denied());
        }
    }
    Ok(call.location.full_path(&format!("{named}/")))
}

/// Defaults to the request's namespace.
fn locked_path(cx: &mut Context<'_>) -> Result<String, Error> {
    match cx.route.pattern.contains("*path") {
        true => managed_path(cx),
        false => Ok(cx.call.location.namespace.path.clone()),
    }
}

fn check_metadata(metadata: &BTreeMap<String, String>) -> Result<(), Error> {
    let bytes: usize = metadata.iter().map(|(key, value)| key.len() + value.len()).sum();
    if metadata.len() <= METADATA_KEYS_MAX && bytes <= METADATA_BYTES_MAX {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "custom_metadata may have at most {METADATA_KEYS_MAX} keys and {METADATA_BYTES_MAX} bytes"
    )))
}

#[derive(Serialize)]
struct View<'a> {
    id: String,
    uuid: String,
    path: &'a str,
    custom_metadata: &'a BTreeMap<String, String>,
    locked: bool,
    tainted: bool,
}

impl<'a> View<'a> {
    fn new(namespace: &'a NamespaceRecord) -> Self {
        let id = <[u8; 16]>::try_from(namespace.id.as_slice()).unwrap_or_default();
        Self {
            id: namespaces::display_id(&namespace.id),
            uuid: format_uuid(&id),
            path: &namespace.path,
            custom_metadata: &namespace.custom_metadata,
            locked: namespace.is_locked(),
            tainted: namespace.removed,
        }
    }
}

#[derive(Deserialize, JsonSchema)]
struct Body {
    /// Custom metadata, as strings by name.
    custom_metadata: Option<StringMap>,
    /// The namespace's own seal: `seal "shamir" { shares = 5 threshold = 3 }`.
    seal: Option<String>,
    /// Not supported: must be empty.
    #[serde(default)]
    pgp_keys: PgpKeys,
}

#[derive(Deserialize, JsonSchema)]
struct Changes {
    /// Custom metadata, as strings by name; `null` removes a key, or all of them.
    #[serde(default, deserialize_with = "conclave_mount::fields::present")]
    custom_metadata: Option<Nullable<BTreeMap<String, Nullable<String>>>>,
}

/// In a patch, `null` removes the stored value (RFC 7396).
type Nullable<T> = Option<T>;

#[derive(Deserialize, JsonSchema)]
struct Unlock {
    /// The key that locking the namespace returned.
    unlock_key: Option<String>,
}

const LOCKED: &str = "the namespace and its descendants refuse all requests until it is unlocked";
const SEALED: &str = "the namespace refuses all requests until it is unsealed";
const FORGOTTEN: &str = "the namespace's leases are forgotten, and their credentials stay valid";
