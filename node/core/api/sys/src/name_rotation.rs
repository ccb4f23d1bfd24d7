//! `sys/rotate/names`: re-encrypts the row names of a mount, a namespace or the cluster online.
//!
//! The leader moves rows in small entries. The old key is deleted when a full scan finds no row
//! left, and every request that could still use it has timed out.

use conclave_barrier::{NameScope, NamespaceId, Path, PathKeyRotation, RotationStart, Transaction};
use conclave_kernel::endpoint::Context;
use conclave_kernel::mounts::{self, disabled};
use conclave_kernel::transaction::{self, update};
use conclave_kernel::{Error, ErrorCode, Kernel, Response, errors, routing, rows, trash};
use conclave_mount::fields::present;
use conclave_mount::format_time;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

const ROWS_PER_ENTRY: usize = 128;

const ENTRIES_PER_ROUND: usize = 64;

/// The old key's minimum retention, longer than any request or background transaction.
const RETENTION_MS: u64 = 600_000;

#[derive(Deserialize, JsonSchema)]
pub(crate) struct BeginBody {
    /// Re-encrypt only the names in this mount, such as 'secret/' or 'team/auth/userpass/'.
    #[serde(default, deserialize_with = "present")]
    mount: Option<String>,
    /// Re-encrypt only the names in this namespace, excluding its children.
    #[serde(default, deserialize_with = "present")]
    namespace: Option<String>,
}

pub(crate) async fn begin(cx: &mut Context<'_>, body: BeginBody) -> Result<Response, Error> {
    let scope = scope(cx, body)?;
    match cx.kernel.barrier.begin_path_key_rotation(scope).await.map_err(errors::from_barrier)? {
        RotationStart::Begun => Ok(Response { goes_on: true, ..Response::empty() }),
        RotationStart::AnotherGoesOn => Err(Error::invalid(
            "name re-encryption is already in progress; read this path for its status",
        )),
        RotationStart::TooManySecrets => Err(Error::invalid(
            "too many mounts and namespaces have their own name keys; first re-encrypt all \
             names, by omitting 'mount' and 'namespace'",
        )),
    }
}

fn scope(cx: &Context<'_>, body: BeginBody) -> Result<NameScope, Error> {
    let (kernel, mut tx) = (cx.kernel, cx.kernel.barrier.transaction(cx.tx.view().clone()));
    let table = kernel.namespaces.at(&mut tx)?;
    match (body.namespace, body.mount) {
        (None, None) => Ok(NameScope::Cluster),
        (Some(path), None) => {
            let found = table.get(&routing::check_name(&path)?).ok_or_else(|| {
                Error::invalid(
                    "'namespace' must be an existing child namespace; see 'sys/namespaces'",
                )
            })?;
            // Rejects a sealed namespace, whose rotation would block all others.
            kernel.enter(&mut tx, found.id()?)?;
            Ok(NameScope::Namespace(tx.namespace()))
        }
        (None, Some(path)) => {
            let path = [path.trim_matches('/'), "/"].concat();
            let (namespace, rest) = table.split(&path);
            kernel.enter(&mut tx, namespace.map_or(Ok(NamespaceId::ROOT), |found| found.id())?)?;
            let mounts = kernel.mounts.at(&mut tx)?;
            let mount = mounts.get(rest).filter(|mount| !mount.is_built_in()).ok_or_else(|| {
                Error::invalid("'mount' must be an enabled mount; see 'sys/mounts' and 'sys/auth'")
            })?;
            Ok(NameScope::Mount(tx.namespace(), mount.id()))
        }
        (Some(_), Some(_)) => Err(Error::invalid(
            "specify only one of 'mount' and 'namespace'; a mount path can start with its \
             namespace",
        )),
    }
}

pub(crate) fn status(cx: &mut Context<'_>) -> Result<Response, Error> {
    let rotation = current(cx.tx)?;
    let since = rotation.map(|rotation| format_time(rotation.since_ms.max(1))).unwrap_or_default();
    let scope = rotation.map_or("", |rotation| match rotation.scope {
        NameScope::Cluster => "cluster",
        NameScope::Namespace(_) => "namespace",
        NameScope::Mount(..) => "mount",
    });
    Response::json(&json!({"in_progress": rotation.is_some(), "since": since, "scope": scope}))
}

fn current(tx: &Transaction) -> Result<Option<PathKeyRotation>, Error> {
    tx.path_key_rotation().map_err(errors::from_barrier)
}

/// Runs one round of a re-encryption that is in progress.
pub async fn step(kernel: &Kernel) -> Result<(), Error> {
    if current(&kernel.transaction())?.is_none() {
        return Ok(());
    }
    for _ in 0..ENTRIES_PER_ROUND {
        match update(&kernel.barrier, |tx, _| move_batch(kernel, tx)).await? {
            Remaining::Some => {}
            Remaining::Waiting => return Ok(()),
            Remaining::None(rotation) => return end(kernel, rotation).await,
        }
    }
    Ok(())
}

async fn end(kernel: &Kernel, rotation: PathKeyRotation) -> Result<(), Error> {
    let (_, now_ms) = transaction::begin(&kernel.barrier).await?;
    if now_ms < rotation.since_ms.saturating_add(RETENTION_MS) {
        return Ok(());
    }
    if kernel.barrier.danger_end_path_key_rotation(rotation).await.map_err(errors::from_barrier)? {
        tracing::info!("name re-encryption finished");
    }
    Ok(())
}

enum Remaining {
    Some,
    None(PathKeyRotation),
    /// The old key is still needed by a sealed namespace, or by a deleted one with leases to
    /// revoke.
    Waiting,
}

fn move_batch(kernel: &Kernel, tx: &mut Transaction) -> Result<Remaining, Error> {
    let Some(rotation) = current(tx)? else { return Ok(Remaining::Waiting) };
    let table = kernel.namespaces.at(tx)?;
    let only = match rotation.scope {
        NameScope::Cluster => None,
        NameScope::Namespace(id) | NameScope::Mount(id, _) => Some(id),
    };
    let mut waits = false;
    let below = table.all().chain(table.removed()).map(|namespace| namespace.id());
    for namespace in [Ok(NamespaceId::ROOT)].into_iter().chain(below) {
        let namespace = namespace?;
        if only.is_some_and(|only| only != namespace) {
            continue;
        }
        let is_deleted = table.by_id(namespace).is_some_and(|namespace| namespace.removed);
        if is_deleted && !trash::has_namespace(tx, &table, namespace)? {
            waits = true;
            continue;
        }
        match kernel.enter(tx, namespace) {
            Err(error) if error.code == ErrorCode::Sealed => {
                waits = true;
                continue;
            }
            entered => entered?,
        }
        // Mounts outside the scope have no rows to move.
        for directory in directories(kernel, tx)? {
            if tx.reencrypt_paths(&directory, ROWS_PER_ENTRY).map_err(errors::from_barrier)? > 0 {
                return Ok(Remaining::Some);
            }
        }
    }
    Ok(if waits { Remaining::Waiting } else { Remaining::None(rotation) })
}

/// The namespace's directories. Those of the root include the cluster's.
fn directories(kernel: &Kernel, tx: &mut Transaction) -> Result<Vec<Path>, Error> {
    let table = kernel.mounts.at(tx)?;
    let mut mounts: Vec<_> = table.mounts().map(|mount| mount.id()).collect();
    mounts.extend(disabled::ids(tx)?.into_iter().map(conclave_barrier::MountId));
    let mut found: Vec<_> = mounts.into_iter().map(rows::of_mount).collect();
    found.push(rows::of_mount(conclave_barrier::MountId::CORE));
    found.push(rows::of_mount(mounts::HISTORY_ID));
    if tx.namespace() == NamespaceId::ROOT {
        found.extend(rows::flat_directories());
        found.push(mounts::cubbyhole_rows());
    }
    Ok(found)
}
