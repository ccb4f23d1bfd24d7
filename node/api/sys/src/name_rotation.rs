//! `sys/rotate/names`: another secret for the names of a mount, of a namespace or of everything, while
//! everything goes on.
//!
//! The leader moves rows in small entries, one directory after the other. Which are left is seen by
//! looking, so a crash costs nothing but the look. The old secret goes once a whole look found nothing,
//! long after the new one came: whatever was planned before that is over by then.

use conclave_barrier::{Beginning, NameScope, NamespaceId, Path, Respelling, Transaction};
use conclave_mount::fields::{Object, present};
use conclave_mount::{BodyFields, format_time, word};
use futures::FutureExt;
use futures::future::BoxFuture;
use serde::Deserialize;
use serde_json::json;

use crate::routes::Ask;
use crate::update::update;
use crate::{Core, Error, ErrorCode, Response, call, errors, mounts, namespaces, rows, sweep};

/// Rows that one entry moves.
const PIECE_ROWS: usize = 128;

/// Entries of one round.
const ROUND_ENTRIES: usize = 64;

/// How long the old secret stays at least. No request and no entry of the core's own takes so long.
const KEPT_MS: u64 = 600_000;

pub(crate) const BEGIN: BodyFields = BodyFields::of::<BeginBody>(&[
    word(
        "mount",
        "Re-encrypt only the names in this mount, such as 'secret/' or 'team/auth/userpass/'.",
    ),
    word("namespace", "Re-encrypt only the names in this namespace, excluding its children."),
]);

#[derive(Deserialize)]
struct BeginBody {
    #[serde(default, deserialize_with = "present")]
    mount: Option<String>,
    #[serde(default, deserialize_with = "present")]
    namespace: Option<String>,
}

/// Begins, unless a turn goes on.
pub(crate) fn begin<'a>(ask: &'a mut Ask<'_>) -> BoxFuture<'a, Result<Response, Error>> {
    async {
        let scope = scope(ask)?;
        match ask.core.barrier.begin_respelling(scope).await.map_err(errors::from_barrier)? {
            Beginning::Begun => Ok(Response { goes_on: true, ..Response::empty() }),
            Beginning::AnotherGoesOn => Err(Error::invalid(
                "name re-encryption is already in progress; read this path for its status",
            )),
            Beginning::TooManySecrets => Err(Error::invalid(
                "too many mounts and namespaces have their own name keys; first re-encrypt all \
                 names, by omitting 'mount' and 'namespace'",
            )),
        }
    }
    .boxed()
}

/// Whose names a request is about.
fn scope(ask: &Ask<'_>) -> Result<NameScope, Error> {
    let Object(body) = ask.request.parse::<Object<BeginBody>>()?;
    let (core, mut tx) = (ask.core, ask.core.barrier.transaction(ask.tx.view().clone()));
    let table = core.namespaces.at(&mut tx)?;
    match (body.namespace, body.mount) {
        (None, None) => Ok(NameScope::Cluster),
        (Some(path), None) => {
            let found = table.get(&namespaces::check_name(&path)?).ok_or_else(|| {
                Error::invalid(
                    "'namespace' must be an existing child namespace; see 'sys/namespaces'",
                )
            })?;
            // The turn of a sealed one would keep all others waiting.
            core.enter(&mut tx, found.id()?)?;
            Ok(NameScope::Namespace(tx.namespace()))
        }
        (None, Some(path)) => {
            let path = [path.trim_matches('/'), "/"].concat();
            let (namespace, rest) = table.split(&path);
            core.enter(&mut tx, namespace.map_or(Ok(NamespaceId::ROOT), |found| found.id())?)?;
            let mounts = core.mounts.at(&mut tx)?;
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

/// Whether it goes on.
pub(crate) fn status(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let turn = turn(ask.tx)?;
    let since = turn.map(|turn| format_time(turn.since_ms.max(1))).unwrap_or_default();
    let scope = turn.map_or("", |turn| match turn.scope {
        NameScope::Cluster => "cluster",
        NameScope::Namespace(_) => "namespace",
        NameScope::Mount(..) => "mount",
    });
    Response::json(&json!({"in_progress": turn.is_some(), "since": since, "scope": scope}))
}

fn turn(tx: &Transaction) -> Result<Option<Respelling>, Error> {
    tx.respelling().map_err(errors::from_barrier)
}

/// One round, if it goes on.
pub(crate) async fn step(core: &Core) -> Result<(), Error> {
    if turn(&core.barrier.transaction(core.barrier.ledger().view()))?.is_none() {
        return Ok(());
    }
    for _ in 0..ROUND_ENTRIES {
        match update(&core.barrier, |tx, _| move_some(core, tx)).await? {
            Left::Some => {}
            Left::Waiting => return Ok(()),
            Left::None(turn) => return end(core, turn).await,
        }
    }
    Ok(())
}

async fn end(core: &Core, turn: Respelling) -> Result<(), Error> {
    let (_, now_ms) = call::look(&core.barrier).await?;
    if now_ms < turn.since_ms.saturating_add(KEPT_MS) {
        return Ok(());
    }
    if core.barrier.danger_end_respelling(turn).await.map_err(errors::from_barrier)? {
        tracing::info!("name re-encryption finished");
    }
    Ok(())
}

enum Left {
    Some,
    None(Respelling),
    /// Nothing but what needs the old secret for a while: the names in a sealed namespace, and those in a
    /// deleted one, by which engines find what they have yet to take back.
    Waiting,
}

fn move_some(core: &Core, tx: &mut Transaction) -> Result<Left, Error> {
    let Some(turn) = turn(tx)? else { return Ok(Left::Waiting) };
    let table = core.namespaces.at(tx)?;
    let (only, mut waits) = match turn.scope {
        NameScope::Cluster => (None, table.first_removed().is_some()),
        NameScope::Namespace(id) | NameScope::Mount(id, _) => {
            (Some(id), table.by_id(id).is_some_and(|namespace| namespace.removed))
        }
    };
    let below = table.all().map(|namespace| namespace.id());
    for namespace in [Ok(NamespaceId::ROOT)].into_iter().chain(below) {
        let namespace = namespace?;
        if only.is_some_and(|only| only != namespace) {
            continue;
        }
        match core.enter(tx, namespace) {
            Err(error) if error.code == ErrorCode::Sealed => {
                waits = true;
                continue;
            }
            entered => entered?,
        }
        // A mount whose turn it is not has nothing to move.
        for directory in directories(core, tx)? {
            if tx.respell(&directory, PIECE_ROWS).map_err(errors::from_barrier)? > 0 {
                return Ok(Left::Some);
            }
        }
    }
    Ok(if waits { Left::Waiting } else { Left::None(turn) })
}

/// Everything that has names in the namespace that the transaction is in, and with the root all that is
/// the cluster's.
fn directories(core: &Core, tx: &mut Transaction) -> Result<Vec<Path>, Error> {
    let table = core.mounts.at(tx)?;
    let mut mounts: Vec<_> = table.mounts().map(|mount| mount.id()).collect();
    mounts.extend(sweep::removed_ids(tx)?.into_iter().map(conclave_barrier::MountId));
    let mut found: Vec<_> = mounts.into_iter().map(rows::of_mount).collect();
    found.push(rows::of_mount(conclave_barrier::MountId::CORE));
    if tx.namespace() == NamespaceId::ROOT {
        found.extend(rows::flat_directories());
        found.push(mounts::cubbyhole_rows());
    }
    Ok(found)
}
