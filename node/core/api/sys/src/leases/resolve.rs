//! Resolves failing revocations: retries them, discards them, or repairs their mount's settings.
//!
//! The path names the mount by its accessor, which outlives the mount's path and namespace.

use std::time::Duration;

use conclave_kernel::endpoint::Context;
use conclave_kernel::errors::after_commit;
use conclave_kernel::leases::{self, Attempts, Origin, OutgoingRecord};
use conclave_kernel::pause::Pause;
use conclave_kernel::{Error, Kernel, Response};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use super::failing::{LeaseView, RESULTS_MAX, shown_id};
use super::scope::Scope;

/// How long a retry waits. Clients give up on a response after ten seconds.
const RETRY_TIME_MAX: Duration = Duration::from_secs(8);

/// Attempts the revocations now, and reports how many remain.
pub(super) async fn retry(cx: &mut Context<'_>, selection: Selection) -> Result<Response, Error> {
    let kernel = cx.kernel;
    let origin = find(kernel, &Scope::own(cx)?, cx.name())?;
    let before = selection.count(kernel, &origin).await?;
    let attempts = origin.retry(kernel, |outgoing| selection.has(kernel, &origin, outgoing));
    let error = match kernel.ports.within(RETRY_TIME_MAX, attempts).await {
        Ok(attempts) => {
            let Attempts { held, last_error, .. } = attempts.map_err(after_commit)?;
            let error = last_error.or_else(|| (held > 0).then(Pause::refusal));
            error.map(|error| error.message).unwrap_or_default()
        }
        Err(_) => {
            leases::tidy_namespace(kernel, origin.namespace());
            "the revocations are slow, and continue in the background".to_owned()
        }
    };
    let remaining = selection.count(kernel, &origin).await.map_err(after_commit)?;
    let revoked = before.saturating_sub(remaining);
    Response::json(&json!({"revoked": revoked, "remaining": remaining, "error": error}))
}

/// Discards the leases without contacting the external system, and returns their credentials' names.
pub(super) async fn force(cx: &mut Context<'_>, selection: Selection) -> Result<Response, Error> {
    let (kernel, scope) = (cx.kernel, Scope::own(cx)?);
    let origin = find(kernel, &scope, cx.name())?;
    let (mut count, mut shown) = (0_u64, Vec::new());
    let keep = |outgoing| {
        count += 1;
        if shown.len() < RESULTS_MAX {
            shown.push(outgoing);
        }
    };
    let is_selected = |outgoing: &OutgoingRecord| selection.has(kernel, &origin, outgoing);
    origin.discard(kernel, is_selected, keep).await.map_err(after_commit)?;
    if count == 0 {
        return Err(Error::invalid("no pending revocation has this 'connection' or 'lease_id'"));
    }
    let leases: Vec<_> = shown.iter().map(|one| LeaseView::new(cx, &scope, &origin, one)).collect();
    Response::json(&json!({"lease_count": count, "leases": leases}))
}

/// Reads or writes the settings of a disabled mount, or of a mount in a deleted namespace.
pub(super) async fn repair(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (scope, path) = (Scope::own(cx)?, cx.name());
    let accessor = cx.request.path.split('/').nth(3).unwrap_or_default();
    let origin = find(cx.kernel, &scope, accessor)?;
    // Otherwise this would bypass the policies on the mount's own paths.
    if !origin.is_disabled() && !scope.is_deleted(origin.namespace()) {
        let own = origin.mount_path();
        return Err(Error::invalid(format!("the mount is enabled; use its own path, {own}{path}")));
    }
    origin.repair(cx.kernel, cx.call, path, cx.tx).await
}

fn find(kernel: &Kernel, scope: &Scope<'_>, accessor: &str) -> Result<Origin, Error> {
    let mut origins = scope.origins(kernel)?.into_iter();
    origins.find(|origin| origin.accessor() == accessor).ok_or_else(|| {
        Error::invalid(
            "no mount with this accessor has pending revocations in this namespace; see \
             `conclave lease failing`, and send the request to the mount's namespace",
        )
    })
}

/// A misspelled field must not select every lease.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Selection {
    /// Only the leases of this connection.
    connection: Option<String>,
    /// Only this lease.
    lease_id: Option<String>,
}

impl Selection {
    async fn count(&self, kernel: &Kernel, origin: &Origin) -> Result<u64, Error> {
        let mut count = 0;
        origin.visit(kernel, |one| count += u64::from(self.has(kernel, origin, &one))).await?;
        Ok(count)
    }

    fn has(&self, kernel: &Kernel, origin: &Origin, outgoing: &OutgoingRecord) -> bool {
        let Self { connection, lease_id } = self;
        lease_id.as_ref().is_none_or(|id| *id == shown_id(origin, outgoing))
            && connection
                .as_ref()
                .is_none_or(|name| *name == origin.credential(kernel, outgoing).connection)
    }
}
