//! Ending all leases below a path. Tokens count as what is lent where they were made.

use conclave_mount::path;
use futures::future::{BoxFuture, FutureExt};

use super::goes_on;
use super::revoke::waits;
use crate::leases::Ending;
use crate::routes::Ask;
use crate::update::update;
use crate::{Error, ErrorCode, Response, leases, token};

/// The order is kept before anything else, however many leases there are. The answer waits until all
/// of them are gone, unless the caller does not want that.
pub(super) fn revoke<'a>(ask: &'a mut Ask<'_>) -> BoxFuture<'a, Result<Response, Error>> {
    async move {
        let waits = waits(ask)?;
        end_below(ask, waits, false).await?;
        Ok(if waits { Response::empty() } else { goes_on() })
    }
    .boxed()
}

/// The answer waits until all are gone. What an engine fails to take back is left to whoever asks.
pub(super) fn force<'a>(ask: &'a mut Ask<'_>) -> BoxFuture<'a, Result<Response, Error>> {
    async move {
        end_below(ask, true, true).await?;
        Ok(Response::empty())
    }
    .boxed()
}

async fn end_below(ask: &Ask<'_>, waits: bool, forced: bool) -> Result<(), Error> {
    let (core, below) = (ask.core, ask.name());
    path::check(below).map_err(|rule| Error::invalid(format!("invalid prefix: {rule}")))?;
    let namespace = ask.tx.namespace();
    let ending = Ending::below(&ask.call.unique, (namespace, below), ask.call.now_ms, forced);
    let sweeps = update(&core.barrier, |tx, _| {
        leases::order(tx, &ending)?;
        core.enter(tx, namespace)?;
        token::revoke_below(core, tx, below, ask.call.now_ms)
    })
    .await?;
    if !waits {
        return Ok(());
    }
    if sweeps {
        token::finish_sweep(core).await?;
    }
    leases::finish(core, &ending).await?;
    match leases::try_below(core, &leases::place_in(namespace, below), forced).await? {
        failed if failed > 0 && !forced => Err(Error::new(
            ErrorCode::Unavailable,
            format!(
                "all leases have ended, but {failed} revocations failed and will be retried; see \
                 'sys/leases?type=irrevocable'"
            ),
        )),
        _ => Ok(()),
    }
}
