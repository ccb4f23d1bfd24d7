//! `sys/namespaces`: tenants below the namespace that is asked, one table row a namespace.

mod rekey;
mod seal;
mod shares;

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use conclave_barrier::{HashPurpose, NamespaceId, NamespaceKeys};
use conclave_mount::Operation::{Delete, List, Patch, Read, Scan, Write};
use conclave_mount::fields::{Object, TextMap};
use conclave_mount::{BodyFields, word};
use serde::{Deserialize, Serialize};
use serde_json::json;
use zeroize::Zeroizing;

use super::key_shares::{GIVE, PgpKeys};
use super::rekey::START_REKEY;
use super::route;
use crate::leases::Ending;
use crate::namespaces::{self, NamespaceRecord, NamespaceTable, UNLOCK_PATH};
use crate::policy::{AccessRequest, Capability};
use crate::routes::Handler::{AnybodyNow, Now};
use crate::routes::Kind::{Reads, WritesRows};
use crate::routes::Tokenless::Always;
use crate::routes::{Anybody, Ask, CoreRoute};
use crate::uuid::format_uuid;
use crate::{Core, Error, Response, errors, leases, mounts, quotas, rows, token};

pub(crate) const NAMESPACE_ROUTES: &[CoreRoute] = &[
    route("sys/namespaces", List, Reads, Now(list), "List child namespaces."),
    route("sys/namespaces", Scan, Reads, Now(scan), "List all descendant namespaces."),
    route(
        "sys/namespaces/api-lock/lock",
        Write,
        WritesRows,
        Now(lock),
        "Lock this namespace and its descendants.",
    ),
    route(
        "sys/namespaces/api-lock/lock/*path",
        Write,
        WritesRows,
        Now(lock),
        "Lock a namespace and its descendants.",
    ),
    route(UNLOCK_PATH, Write, WritesRows, Now(unlock), "Unlock this namespace.").takes(&[UNLOCK]),
    route(
        "sys/namespaces/api-lock/unlock/*path",
        Write,
        WritesRows,
        Now(unlock),
        "Unlock a namespace.",
    )
    .takes(&[UNLOCK]),
    route(
        "sys/namespaces/*path/seal-status",
        Read,
        Reads,
        Now(seal::status),
        "Read a namespace's seal status.",
    ),
    route(
        "sys/namespaces/*path/seal",
        Write,
        WritesRows,
        Now(seal::seal),
        "Seal a namespace on every node.",
    )
    .sudo(),
    route(
        "sys/namespaces/*path/unseal",
        Write,
        WritesRows,
        Now(seal::unseal),
        "Submit an unseal key share of a namespace.",
    )
    .takes(&[seal::SHARE]),
    route(
        "sys/namespaces/*path/rotate/root/init",
        Read,
        WritesRows,
        Now(rekey::look),
        "Read the progress of a namespace's rekey.",
    ),
    route(
        "sys/namespaces/*path/rotate/root/init",
        Write,
        WritesRows,
        Now(rekey::start),
        "Start a rekey of a namespace.",
    )
    .takes(&[START_REKEY]),
    route(
        "sys/namespaces/*path/rotate/root/init",
        Delete,
        WritesRows,
        Now(rekey::cancel),
        "Cancel a namespace's rekey.",
    ),
    route(
        "sys/namespaces/*path/rotate/root/update",
        Write,
        WritesRows,
        Now(rekey::give),
        "Submit a key share for a namespace's rekey.",
    )
    .takes(&[GIVE]),
    route(
        "sys/namespaces/*path/rotate/root/verify",
        Write,
        WritesRows,
        Now(rekey::verify),
        "Submit a namespace's new key share for verification.",
    )
    .takes(&[GIVE]),
    route(
        "sys/namespaces/*path/delete-sealed",
        Delete,
        WritesRows,
        Now(seal::delete),
        "Delete a sealed namespace. Its leases are not revoked.",
    )
    .sudo(),
    route("sys/namespaces/*path", Read, Reads, Now(read), "Read a namespace."),
    route("sys/namespaces/*path", Write, WritesRows, Now(write), "Create a namespace.")
        .takes(&[NAMESPACE]),
    route("sys/namespaces/*path", Patch, WritesRows, Now(patch), "Update a namespace's metadata.")
        .takes(&[CHANGES]),
    route(
        "sys/namespaces/*path",
        Delete,
        WritesRows,
        Now(delete),
        "Delete a namespace and everything in it.",
    ),
    route(
        "sys/internal/ui/namespaces",
        Read,
        Reads,
        AnybodyNow(names),
        "List the child namespaces that are visible to the caller.",
    )
    .tokenless(Always),
];

/// What no namespace can be called: paths of this API begin so.
const RESERVED: [&str; 6] = ["root", "sys", "audit", "auth", "cubbyhole", "identity"];

const METADATA_KEYS_MAX: usize = 64;
const METADATA_BYTES_MAX: usize = 4096;

fn list(ask: &mut Ask<'_>) -> Result<Response, Error> {
    listed(ask, |below| below.matches('/').count() == 1)
}

/// One further below is left out where its own place is denied: see [`managed_path`]. A deny holds however old
/// its policy is, so what was compiled for this namespace can tell.
fn scan(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let acl = ask.acl;
    listed(ask, |below| match below.trim_end_matches('/').rsplit_once('/') {
        Some((above, name)) => !acl.denies(&format!("{above}/sys/namespaces/{name}")),
        None => true,
    })
}

fn listed(ask: &mut Ask<'_>, is_shown: impl Fn(&str) -> bool) -> Result<Response, Error> {
    let here = &ask.call.place.namespace.path;
    let table = ask.core.namespaces.at(ask.tx)?;
    let below = table.listed_below(here).filter_map(|one| Some((one.below(here)?, one)));
    let shown = below.filter(|(path, _)| is_shown(path));
    let key_info: BTreeMap<_, _> = shown.map(|(path, one)| (path, View::new(one))).collect();
    if key_info.is_empty() {
        return Err(Error::not_found());
    }
    Response::json(&json!({"keys": key_info.keys().collect::<Vec<_>>(), "key_info": key_info}))
}

/// Whoever has no token is told of none.
fn names(ask: Anybody<'_>) -> Result<Response, Error> {
    let Anybody { core, call, tx, .. } = ask;
    if call.request.token.is_none() {
        return Response::json(&json!({"keys": []}));
    }
    let reach = core.reach_of(call, tx)?;
    let keys = reach.namespaces(&call.place.namespace.path)?;
    Response::json(&json!({ "keys": keys }))
}

fn read(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let (table, path) = (ask.core.namespaces.at(ask.tx)?, managed_path(ask)?);
    let namespace = table.get(&path).ok_or_else(Error::not_found)?;
    Response::json(&View::new(namespace))
}

/// Makes one, or notes something on one that is there.
fn write(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let Object(Body { custom_metadata, seal, pgp_keys }) = ask.request.parse()?;
    pgp_keys.refuse_for_namespace()?;
    let metadata = custom_metadata.map(|TextMap(metadata)| metadata);
    metadata.as_ref().map_or(Ok(()), check_metadata)?;
    let plan = shares::parse_plan(seal.as_deref().unwrap_or_default())?;
    let (table, path) = (ask.core.namespaces.at(ask.tx)?, managed_path(ask)?);
    if let Some(known) = table.get(&path) {
        if plan.is_some() {
            return Err(Error::invalid(
                "the namespace already exists, and its seal cannot be changed",
            ));
        }
        let custom_metadata = metadata.unwrap_or_else(|| known.custom_metadata.clone());
        let known = NamespaceRecord { custom_metadata, ..NamespaceRecord::clone(known) };
        table.change(ask.tx, &known.id, |one| one.clone_from(&known))?;
        return Response::json(&View::new(&known));
    }
    let ports = &ask.core.ports;
    let (id, secret) = (NamespaceId(ports.random()), Zeroizing::new(ports.random()));
    let cut = plan.map(|plan| shares::cut(ask.core, plan, id, &secret));
    let (seal, shares) = cut.transpose()?.unzip();
    let new = NamespaceRecord {
        id: id.0.to_vec(),
        path,
        custom_metadata: metadata.unwrap_or_default(),
        seal,
        ..NamespaceRecord::default()
    };
    let namespace = make(ask, &table, new, &secret)?;
    seal::with_shares(&View::new(&namespace), shares.as_deref())
}

/// Its secret, its mount table and its record, in one entry.
fn make(
    ask: &mut Ask<'_>,
    table: &NamespaceTable,
    new: NamespaceRecord,
    secret: &[u8; NamespaceKeys::SECRET_BYTES],
) -> Result<NamespaceRecord, Error> {
    let (core, here) = (ask.core, ask.tx.namespace());
    let split = new.path.trim_end_matches('/').rfind('/').map_or(0, |slash| slash + 1);
    let (above, name) = new.path.split_at(split);
    let parent = parent_at(table, above)?;
    core.enter(ask.tx, parent)?;
    check_name(ask, name)?;
    let id = new.id()?;
    let row = rows::namespace_secret(id);
    ask.tx.put(&row, secret.to_vec().into()).map_err(errors::from_barrier)?;
    ask.tx.enter(Some(Arc::new(NamespaceKeys::new(id, secret))));
    mounts::create_table(ask.tx)?;
    core.enter(ask.tx, here)?;
    let namespace = NamespaceRecord {
        parent: namespaces::stored_id(parent),
        made_after: ask.tx.view().revision(),
        ..new
    };
    table.rewrite(ask.tx, |all| all.push(namespace.clone()))?;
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

/// Nothing may stand where the namespace would: the transaction is in the one above.
fn check_name(ask: &mut Ask<'_>, name: &str) -> Result<(), Error> {
    let bare = name.trim_end_matches('/');
    if RESERVED.contains(&bare) {
        return Err(Error::invalid(format!("{bare:?} is reserved; choose another name")));
    }
    match ask.core.mounts.at(ask.tx)?.conflict(name) {
        Some(there) => Err(Error::invalid(format!("path is already in use at {}", there.path))),
        None => Ok(()),
    }
}

fn patch(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let Object(Changes { custom_metadata }) = ask.request.parse()?;
    let (table, path) = (ask.core.namespaces.at(ask.tx)?, managed_path(ask)?);
    let mut namespace = NamespaceRecord::clone(table.get(&path).ok_or_else(Error::not_found)?);
    for (key, value) in custom_metadata.unwrap_or_default() {
        match value {
            Some(value) => drop(namespace.custom_metadata.insert(key, value)),
            None => drop(namespace.custom_metadata.remove(&key)),
        }
    }
    check_metadata(&namespace.custom_metadata)?;
    table.change(ask.tx, &namespace.id, |one| one.clone_from(&namespace))?;
    Response::json(&View::new(&namespace))
}

/// Nobody reaches it from the commit on; the rest goes on behind the answer.
fn delete(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let (table, path) = (ask.core.namespaces.at(ask.tx)?, managed_path(ask)?);
    // One that is not there is what the caller asked for.
    let Some(namespace) = table.get(&path) else { return Ok(Response::empty()) };
    if let Some(below) = table.below(&path).next() {
        return Err(Error::invalid(format!(
            "cannot delete a namespace that has child namespaces; delete {:?} first",
            below.path
        )));
    }
    let id = namespace.id()?;
    if leases::any_in(ask.tx, id)? {
        let all = Ending::below(&ask.call.unique, (id, ""), ask.call.now_ms, false);
        leases::order(ask.tx, &all)?;
    }
    quotas::follow_mount(ask.tx, &namespace.path, None)?;
    table.change(ask.tx, &namespace.id, |one| one.removed = true)?;
    let answer = Response::json(&json!({"status": "in-progress"}))?;
    Ok(Response { goes_on: true, ..answer })
}

/// The key that ends the lock is told once.
fn lock(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let (table, path) = (ask.core.namespaces.at(ask.tx)?, locked_path(ask)?);
    let namespace = known(&table, &path)?;
    if namespace.is_locked() {
        return Err(Error::invalid("the namespace is already locked"));
    }
    let key = token::make_base62(&ask.core.ports);
    let hash = unlock_hash(ask.core, &key);
    table.change(ask.tx, &namespace.id, |one| one.lock = hash)?;
    Response::json(&json!({"unlock_key": key.as_str()}))
}

/// A root token needs no key.
fn unlock(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let Object(Unlock { unlock_key }) = ask.request.parse()?;
    let (table, path) = (ask.core.namespaces.at(ask.tx)?, locked_path(ask)?);
    let namespace = known(&table, &path)?;
    if !namespace.is_locked() {
        return Err(Error::invalid("the namespace is not locked"));
    }
    let key = Zeroizing::new(unlock_key.unwrap_or_default());
    let is_right = verify_slices_are_equal(&unlock_hash(ask.core, &key), &namespace.lock).is_ok();
    if !ask.acl.is_root() && !is_right {
        return Err(Error::invalid("incorrect 'unlock_key'"));
    }
    table.change(ask.tx, &namespace.id, |one| one.lock.clear())?;
    Ok(Response::empty())
}

fn known<'t>(table: &'t NamespaceTable, path: &str) -> Result<&'t Arc<NamespaceRecord>, Error> {
    if path.is_empty() {
        return Err(Error::invalid("the root namespace cannot be locked; seal the nodes instead"));
    }
    table.get(path).ok_or_else(namespaces::not_found)
}

/// Nothing else that is hashed for this purpose has a blank in it.
fn unlock_hash(core: &Core, key: &str) -> Vec<u8> {
    let text = Zeroizing::new(format!("unlock {key}"));
    core.barrier.keyed_hash(HashPurpose::Token, text.as_bytes()).to_vec()
}

/// The namespace that is to be shown or changed, from the root on, with its slash. One further below, `a/b`, has its
/// own place at `a/sys/namespaces/b`: the request must pass there too, or neither a lock of `a` nor a deny of all in
/// `a/` would hold for it.
fn managed_path(ask: &mut Ask<'_>) -> Result<String, Error> {
    let (core, call, route) = (ask.core, ask.call, ask.route);
    let named = ask.name().to_owned();
    if let Some((above, name)) = named.rsplit_once('/') {
        let own = format!("{above}/{}", route.pattern.replace("*path", name));
        let table = core.namespaces.at(ask.tx)?;
        let (parent, own) = call.place.follow(&table, &own);
        namespaces::check_unlocked(&table, &parent, own)?;
        let acl = core.acl_in(&ask.caller.record, &parent, call.now_ms, ask.tx)?;
        let question = AccessRequest::new(own, Capability::of(ask.request.operation, true));
        if !acl.decide(&AccessRequest { needs_sudo: route.sudo, ..question }).allowed {
            return Err(errors::permission_denied());
        }
    }
    Ok(call.place.whole(&format!("{named}/")))
}

/// The namespace that the path names, or this one where it names none.
fn locked_path(ask: &mut Ask<'_>) -> Result<String, Error> {
    match ask.route.pattern.contains("*path") {
        true => managed_path(ask),
        false => Ok(ask.call.place.namespace.path.clone()),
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
            id: namespaces::shown_id(&namespace.id),
            uuid: format_uuid(&id),
            path: &namespace.path,
            custom_metadata: &namespace.custom_metadata,
            locked: namespace.is_locked(),
            tainted: namespace.removed,
        }
    }
}

const NAMESPACE: BodyFields = BodyFields::of::<Body>(&[
    word("custom_metadata", "Custom metadata, as strings by name."),
    word("seal", "The namespace's own seal: `seal \"shamir\" { shares = 5 threshold = 3 }`."),
    word("pgp_keys", "Not supported: must be empty."),
]);

#[derive(Deserialize)]
struct Body {
    custom_metadata: Option<TextMap>,
    seal: Option<String>,
    #[serde(default)]
    pgp_keys: PgpKeys,
}

const CHANGES: BodyFields = BodyFields::of::<Changes>(&[word(
    "custom_metadata",
    "Custom metadata, as strings by name; `null` removes a key.",
)]);

#[derive(Deserialize)]
struct Changes {
    custom_metadata: Option<BTreeMap<String, Option<String>>>,
}

const UNLOCK: BodyFields =
    BodyFields::of::<Unlock>(&[word("unlock_key", "The key that locking the namespace returned.")]);

#[derive(Deserialize)]
struct Unlock {
    unlock_key: Option<String>,
}
