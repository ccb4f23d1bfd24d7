//! Revokes the leases and tokens below a prefix.

use conclave_kernel::endpoint::Context;
use conclave_kernel::errors::after_commit;
use conclave_kernel::internal::activity::{self, Event};
use conclave_kernel::leases::{self, BulkRevocation};
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, ErrorCode, Response, cleanup, expiration};
use conclave_mount::path;

use super::revoke::SyncBody;
use super::scope::Scope;
use super::{accepted, token_prefix};

/// Commits the revocation first, regardless of the number of leases. Then waits for it to finish,
/// unless `sync` is false.
pub(super) async fn revoke(cx: &mut Context<'_>, body: SyncBody) -> Result<Response, Error> {
    let waits = body.waits();
    revoke_prefix(cx, waits, false).await?;
    activity::count_on_commit(cx.kernel, cx.call, &[Event::PrefixRevocation]);
    Ok(if waits { Response::empty() } else { accepted() })
}

/// Always waits. The caller must clean up credentials that an engine fails to revoke.
pub(super) async fn force(cx: &mut Context<'_>) -> Result<Response, Error> {
    revoke_prefix(cx, true, true).await?;
    activity::count_on_commit(cx.kernel, cx.call, &[Event::ForcedRevocation]);
    Ok(Response::empty())
}

async fn revoke_prefix(cx: &mut Context<'_>, waits: bool, forced: bool) -> Result<(), Error> {
    let (kernel, below) = (cx.kernel, cx.name());
    path::check(below).map_err(|rule| Error::invalid(format!("invalid prefix: {rule}")))?;
    let namespace = cx.tx.namespace();
    let revocation =
        BulkRevocation::below(&cx.call.unique, (namespace, below), cx.call.now_ms, forced);
    let now_ms = cx.call.now_ms;
    let sweeps = update(&kernel.barrier, |tx, _| {
        leases::schedule(tx, &revocation)?;
        kernel.enter(tx, namespace)?;
        token_prefix::revoke_below(kernel, tx, below, now_ms)
    })
    .await?;
    if !waits {
        return Ok(());
    }
    if sweeps {
        cleanup::finish_token_sweep(kernel).await.map_err(after_commit)?;
    }
    leases::finish(kernel, &revocation).await.map_err(after_commit)?;
    let mut failed = 0;
    for prefix in prefixes(cx, below)? {
        failed += leases::try_below(kernel, &prefix, forced).await.map_err(after_commit)?;
    }
    match failed {
        // Clients would repeat a request that failed as unavailable, and with it every attempt.
        failed if failed > 0 && !forced => Err(Error::new(
            ErrorCode::Internal,
            format!(
                "all leases have ended, but {failed} revocations failed and will be retried; see \
                 `conclave lease failing`"
            ),
        )),
        _ => Ok(()),
    }
}

/// The stored forms of a prefix: in this namespace, and in the deleted ones whose path it names.
fn prefixes(cx: &mut Context<'_>, below: &str) -> Result<Vec<String>, Error> {
    let mut prefixes = vec![expiration::lease_prefix(cx.tx.namespace(), below)];
    let directory = [below, "/"].concat();
    for (id, path) in Scope::own(cx)?.deleted() {
        let rest = directory.strip_prefix(path).or(path.starts_with(&directory).then_some(""));
        prefixes.extend(rest.map(|rest| expiration::lease_prefix(id, rest.trim_end_matches('/'))));
    }
    Ok(prefixes)
}
