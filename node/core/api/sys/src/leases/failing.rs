//! Lists the leases whose revocation is pending, with their credentials and errors.

use std::collections::BTreeMap;

use conclave_kernel::endpoint::Context;
use conclave_kernel::leases::{Origin, OutgoingRecord};
use conclave_kernel::pause::Pause;
use conclave_kernel::{Error, Response};
use conclave_mount::Credential;
use serde::Serialize;

use super::scope::Scope;

/// Leases per response.
pub(super) const RESULTS_MAX: usize = 10_000;

/// `sys/leases/failing`.
pub(super) async fn list(cx: &mut Context<'_>) -> Result<Response, Error> {
    let limit = match cx.request.query.get("limit").map(|limit| limit.parse::<usize>()) {
        None => RESULTS_MAX,
        Some(Ok(limit @ 1..)) => limit.min(RESULTS_MAX),
        Some(_) => return Err(Error::invalid("'limit' must be a positive integer")),
    };
    let listing = Listing::collect(cx, limit, |_| true).await?;
    let mut response = Response::json(&listing)?;
    if listing.next.is_some() {
        response.warnings.push("more leases exist; send 'next' as the parameter 'after'".into());
    }
    if Pause::at(cx.tx)?.is_paused() {
        let warning = "the cluster is paused; revocations wait for `conclave operator resume`";
        response.warnings.push(warning.into());
    }
    Ok(response)
}

/// One page of pending revocations, and the count of all.
#[derive(Default, Serialize)]
pub(super) struct Listing {
    pub(super) lease_count: u64,
    /// Keyed by mount accessor.
    pub(super) counts: BTreeMap<String, u64>,
    leases: Vec<LeaseView>,
    /// The `after` of the next page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) next: Option<String>,
}

impl Listing {
    pub(super) async fn collect(
        cx: &mut Context<'_>,
        limit: usize,
        is_selected: impl Fn(&OutgoingRecord) -> bool + Sync,
    ) -> Result<Self, Error> {
        let scope = Scope::requested(cx)?;
        let (kernel, after) = (cx.kernel, cx.request.query.get("after"));
        let (mut listing, mut page, mut has_more) = (Self::default(), BTreeMap::new(), false);
        let origins = scope.origins(kernel)?;
        // The newest failure of each connection.
        let mut errors = BTreeMap::<_, (u64, String)>::new();
        for origin in &origins {
            let accessor = origin.accessor();
            let visit = origin.visit(kernel, |outgoing| {
                if !is_selected(&outgoing) {
                    return;
                }
                listing.lease_count += 1;
                *listing.counts.entry(accessor.clone()).or_default() += 1;
                if limit == 0 {
                    return;
                }
                let connection = origin.credential(kernel, &outgoing).connection;
                let newest = errors.entry((accessor.clone(), connection)).or_default();
                if outgoing.failed_ms > newest.0 {
                    *newest = (outgoing.failed_ms, outgoing.error.clone());
                }
                let key = format!("{accessor}/{}", shown_id(origin, &outgoing));
                if after.is_none_or(|after| key > *after) {
                    page.insert(key, (origin, outgoing));
                    has_more |= page.len() > limit && page.pop_last().is_some();
                }
            });
            visit.await?;
        }
        listing.next = page.last_key_value().filter(|_| has_more).map(|(key, _)| key.clone());
        for (origin, outgoing) in page.into_values() {
            let mut view = LeaseView::new(cx, &scope, origin, &outgoing);
            // A lease that waits behind failing ones shows why.
            let newest = errors.get(&(view.mount_accessor.clone(), view.connection.clone()));
            if let Some((failed_ms, error)) = newest.filter(|_| outgoing.failures == 0)
                && *failed_ms >= outgoing.since_ms(cx.call.now_ms)
            {
                view.error.clone_from(error);
            }
            listing.leases.push(view);
        }
        Ok(listing)
    }
}

#[derive(Serialize)]
pub(super) struct LeaseView {
    lease_id: String,
    /// Relative to the request's namespace.
    namespace: String,
    namespace_deleted: bool,
    mount: String,
    mount_accessor: String,
    mount_disabled: bool,
    connection: String,
    /// The credential's name in the external system.
    credential: String,
    issue_time: String,
    /// When the lease expired or was revoked.
    end_time: String,
    /// Seconds since then.
    age: u64,
    attempts: u32,
    failures: u32,
    error: String,
    next_attempt: String,
}

impl LeaseView {
    pub(super) fn new(
        cx: &Context<'_>,
        scope: &Scope<'_>,
        origin: &Origin,
        outgoing: &OutgoingRecord,
    ) -> Self {
        let Credential { name, connection, .. } = origin.credential(cx.kernel, outgoing);
        let now_ms = cx.call.now_ms;
        let (wall, since_ms) = (cx.kernel.wall_time(now_ms), outgoing.since_ms(now_ms));
        Self {
            lease_id: shown_id(origin, outgoing),
            namespace: scope.relative(origin).to_owned(),
            namespace_deleted: scope.is_deleted(origin.namespace()),
            mount: origin.mount_path().to_owned(),
            mount_accessor: origin.accessor(),
            mount_disabled: origin.is_disabled(),
            connection,
            credential: name,
            issue_time: wall.format(outgoing.lease.issued_ms),
            end_time: wall.format(since_ms),
            age: (now_ms - since_ms) / 1000,
            attempts: outgoing.attempts(),
            failures: outgoing.failures,
            error: outgoing.error.clone(),
            next_attempt: wall.format(outgoing.next_ms.max(now_ms)),
        }
    }
}

/// The lease ID as clients know it.
pub(super) fn shown_id(origin: &Origin, outgoing: &OutgoingRecord) -> String {
    outgoing.id_in(origin.namespace()).map(|id| id.shown().to_owned()).unwrap_or_default()
}
