//! What the steps of one request share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use conclave_barrier::ledger::ReadPoint;
use conclave_barrier::{Barrier, Transaction};
use conclave_mount::{Computed, MountView, Page};

use crate::authority::{MountRights, Permit};
use crate::namespaces::Place;
use crate::token::Caller;
use crate::{Error, ErrorCode, Operation, ReadLevel, Request, errors, rows};

/// One authorised request on its way.
pub(crate) struct Call<'a> {
    pub(crate) request: &'a Request,
    /// Where it leads.
    pub(crate) place: &'a Place<'a>,
    /// Proof that it may go on, and who asks.
    pub(crate) permit: &'a Permit,
    /// The cluster's time.
    pub(crate) now_ms: u64,
    /// Random, the same in every attempt.
    pub(crate) unique: [u8; 16],
    /// What was computed for it, shared by all attempts.
    pub(crate) computed: &'a Computed,
    /// Its audit context.
    pub(crate) trail: &'a crate::audited::Trail<'a>,
}

impl Call<'_> {
    /// The request as an engine sees it, its path relative to the mount.
    pub(crate) fn of_engine(&self, path: &str, mount: &Arc<MountView>) -> conclave_mount::Request {
        conclave_mount::Request {
            caller: self.caller(mount),
            mount: mount.clone(),
            ..self.of_core(path)
        }
    }

    /// The request as a route of the core sees it.
    pub(crate) fn of_core(&self, path: &str) -> conclave_mount::Request {
        conclave_mount::Request {
            now_ms: self.now_ms,
            unique: self.unique,
            computed: self.computed.clone(),
            page: self.permit.shown.page_of_handler(),
            ..unauthorised(self.request, path)
        }
    }

    fn caller(&self, mount: &MountView) -> conclave_mount::Caller {
        let address = self.request.client;
        let Some(caller) = &self.permit.caller else {
            return conclave_mount::Caller { address, ..conclave_mount::Caller::default() };
        };
        let rights = MountRights {
            acl: self.permit.acl().clone(),
            usage: self.permit.usage.clone(),
            mount: mount.path.clone(),
        };
        conclave_mount::Caller {
            accessor: caller.record.accessor.clone(),
            display_name: caller.record.display_name.clone(),
            entity_id: self
                .permit
                .holder()
                .map(|holder| holder.id().to_owned())
                .unwrap_or_default(),
            token_id: token_id(caller),
            address,
            rights: Some(Arc::new(rights)),
        }
    }
}

/// What stands for the caller's token; empty for one without a row, which can keep nothing.
pub(crate) fn token_id(caller: &Caller) -> String {
    if caller.record.is_batch() { String::new() } else { rows::encode(&caller.hash) }
}

/// The request with nothing said about who asks: enough to ask whether something is there.
pub(crate) fn unauthorised(request: &Request, path: &str) -> conclave_mount::Request {
    let (body, query) = request.parameters();
    conclave_mount::Request { body, query, ..unread(request.operation, path) }
}

/// A request of which no more is known than its head.
pub(crate) fn unread(operation: Operation, path: &str) -> conclave_mount::Request {
    conclave_mount::Request {
        operation,
        path: path.to_owned(),
        body: Bytes::new(),
        query: BTreeMap::new(),
        page: Page::default(),
        now_ms: 0,
        unique: [0; 16],
        computed: Computed::default(),
        caller: conclave_mount::Caller::default(),
        mount: Arc::default(),
    }
}

/// Whether the request's effect is on its way: that is what a time-out then means.
#[derive(Default)]
pub(crate) struct Progress {
    under_way: AtomicBool,
}

impl Progress {
    /// Notes that from here on the effect may or may not come.
    pub(crate) fn begin(&self) {
        self.under_way.store(true, Ordering::Relaxed);
    }

    /// Notes that it is known what became of it.
    pub(crate) fn end(&self) {
        self.under_way.store(false, Ordering::Relaxed);
    }

    /// What the caller is told when time runs out now.
    pub(crate) fn out_of_time(&self) -> Error {
        if self.under_way.load(Ordering::Relaxed) {
            return errors::outcome_unknown();
        }
        Error::new(
            ErrorCode::DeadlineExceeded,
            "the request timed out and nothing was executed; try again",
        )
    }
}

/// A view to look at, and the cluster's time: for what the core does by itself. What is found there is
/// decided again where it counts.
pub(crate) async fn look(barrier: &Arc<Barrier>) -> Result<(Transaction, u64), Error> {
    let ledger = barrier.ledger();
    let point = ledger.read_barrier().await.map_err(errors::from_ledger)?;
    let tx = barrier.transaction(ledger.view());
    let now_ms = now_ms(&point, &tx);
    Ok((tx, now_ms))
}

/// The leader's clock where it is ahead of the last entry: time ends on an idle cluster, too.
pub(crate) fn now_ms(point: &ReadPoint, tx: &Transaction) -> u64 {
    point.leader_ms.max(tx.view().stamped_ms())
}

/// The view stands behind a read barrier: no acknowledged revision is above it.
pub(crate) fn check_read_level(level: ReadLevel, tx: &Transaction) -> Result<(), Error> {
    match level {
        ReadLevel::AtRevision(revision) if revision > tx.view().revision() => {
            Err(Error::invalid(format!(
                "this cluster has not reached revision {revision}; the revision may be from \
                 another cluster"
            )))
        }
        _ => Ok(()),
    }
}
