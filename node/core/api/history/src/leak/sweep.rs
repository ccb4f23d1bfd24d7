//! Deletes the origins of credentials that have ended and have no descendants left.

use std::collections::BTreeMap;

use conclave_barrier::{NamespaceId, Transaction};
use conclave_budget::Charge;
use conclave_kernel::transaction::{self, READ_BATCH, has_children};
use conclave_kernel::{Error, ErrorCode, Kernel, errors};
use conclave_routes::leaks::Status;

use super::credentials;
use super::scope::Scope;
use crate::journal::yield_now;
use crate::origins::{self, Origin, Walk};
use crate::snapshot::Mounts;

/// The least age of a row that is deleted. A request that began with a valid credential, such as a
/// login that awaits its second factor, may still add a descendant.
const AGE_MS_MIN: u64 = 6 * 60_000;

const PAUSE_MS: u64 = 60_000;

/// The most steps in one round of the leader's work.
const STEPS_MAX: usize = 64;

/// The sweep of one namespace. Row names are hashes, so each step is a sample, and the sweep
/// continues only while its samples are worth it.
#[derive(Default)]
pub(crate) struct Sweep {
    walk: Option<Walk>,
    /// The time before which another sample is not worth it.
    next_ms: u64,
}

impl Sweep {
    /// Deletes the origins of ended credentials without descendants in batches, until a batch has
    /// few of them or the round's limit is reached. Returns whether the leader's next round should
    /// continue the sweep. After a batch without any, it does nothing for `PAUSE_MS`.
    pub(crate) async fn run(
        &mut self,
        kernel: &Kernel,
        namespace: NamespaceId,
        now_ms: u64,
    ) -> Result<bool, Error> {
        if now_ms < self.next_ms {
            return Ok(false);
        }
        for _ in 0..STEPS_MAX {
            let deleted = self.step(kernel, namespace, now_ms).await?;
            if deleted < READ_BATCH / 4 {
                self.next_ms = if deleted == 0 { now_ms + PAUSE_MS } else { 0 };
                return Ok(deleted > 0);
            }
        }
        Ok(true)
    }

    pub(crate) fn is_under_way(&self) -> bool {
        self.walk.is_some()
    }

    async fn step(
        &mut self,
        kernel: &Kernel,
        namespace: NamespaceId,
        now_ms: u64,
    ) -> Result<usize, Error> {
        let mut tx = kernel.transaction();
        kernel.enter(&mut tx, namespace)?;
        let mut rows;
        (rows, self.walk) = self.walk.take().unwrap_or_default().step(&tx, READ_BATCH)?;
        rows.retain(|(_, origin)| origin.credential.latest_ms() + AGE_MS_MIN < now_ms);
        if rows.is_empty() {
            return Ok(0);
        }
        let aside = &mut transaction::aside(&kernel.barrier, &mut tx);
        let (mounts, wall) =
            (Mounts::load(kernel, aside, &Charge::for_report())?, kernel.wall_time(now_ms));
        let (scope, mut deleted) =
            (Scope { kernel, namespace, prefix: String::new(), mounts, wall }, 0);
        for (source, origin) in rows {
            if !is_needed(&scope, &mut tx, &source, &origin).await? {
                tx.delete(&origin.row(kernel, &source)).map_err(errors::from_barrier)?;
                deleted += 1;
            }
            yield_now().await;
        }
        if deleted > 0 {
            // A new descendant fails the commit, and the next walk examines the rows again.
            tx.commit(None).await.map_err(errors::from_barrier)?;
        }
        Ok(deleted)
    }
}

async fn is_needed(
    scope: &Scope<'_>,
    tx: &mut Transaction,
    source: &str,
    origin: &Origin,
) -> Result<bool, Error> {
    let kernel = scope.kernel;
    if let Ok(child) = origin.namespace.as_slice().try_into().map(NamespaceId) {
        let found =
            kernel.enter(tx, child).and_then(|()| has_children(tx, &origins::directory(source)));
        kernel.enter(tx, scope.namespace)?;
        return Ok(found.unwrap_or_else(|error| error.code != ErrorCode::NotFound));
    }
    let status = credentials::status(scope, &origin.credential, &BTreeMap::new()).await;
    let own = origins::directory(&origins::name(kernel, origin.credential.key()));
    Ok(!matches!(status, Ok(Status::Ended)) || has_children(tx, &own)?)
}
