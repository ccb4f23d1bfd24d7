//! Authorizes and audits streaming routes, such as backups. The node transfers the data itself.

use conclave_mount::{Client, Computed};
use conclave_ports::Elapsed;

use super::{limits, retry, use_count};
use crate::call::{Call, NO_APPROVAL, Progress};
use crate::canonical::CanonicalPath;
use crate::observer::Deferred;
use crate::request_audit::{AuditContext, PendingAudit};
use crate::routing::Target;
use crate::system_route::Effect;
use crate::{Error, Kernel, Request, Response, authorization, errors, transaction};

/// Proof that a caller may use a streaming route. The node must report the end of the stream to
/// [`Self::conclude`].
#[must_use = "the record of how the stream ended"]
pub struct Admitted {
    revision: u64,
    audit: PendingAudit,
    /// Runs if the stream succeeds.
    deferred: Deferred,
}

impl Admitted {
    /// A revision that includes every write acknowledged before the admission.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Audits the result of the stream.
    ///
    /// # Errors
    /// The stream's own error, or an audit error if no device accepts the record.
    pub async fn conclude(
        self,
        request: &Request,
        response: Result<Response, Error>,
    ) -> Result<Response, Error> {
        if response.is_ok() {
            self.deferred.run();
        }
        self.audit.conclude(request, response).await
    }
}

/// Authorizes and audits a request to a streaming route.
pub async fn admit(kernel: &Kernel, request: &Request) -> Result<Admitted, Error> {
    let audit = AuditContext::new(kernel, request);
    let deferred = Deferred::default();
    let check = Box::pin(check_stream(kernel, request, &audit, &deferred));
    let admitted = match kernel.ports.within(request.time_limit, check).await {
        Ok(admitted) => admitted,
        Err(Elapsed) => Err(Progress::default().out_of_time()),
    };
    match admitted {
        Ok(revision) => Ok(Admitted { revision, audit: audit.leave_open(), deferred }),
        Err(error) => {
            let error = audit.refuse(error).await;
            Err(errors::log_internal(&request.id, error))
        }
    }
}

/// Checks that an admitted request is still authorized, behind a read barrier. It writes no audit
/// record and consumes no use of the token.
pub async fn reauthorize(kernel: &Kernel, request: &Request) -> Result<(), Error> {
    let path = CanonicalPath::new(&request.path, request.operation)?;
    let (mut tx, now_ms) = transaction::begin(&kernel.barrier).await?;
    let (_, _, permit) = authorization::decide(kernel, request, &path, &[], now_ms, &mut tx)?;
    permit.may_run()
}

/// Authorizes and audits the request, and returns the revision of the view that it used.
async fn check_stream(
    kernel: &Kernel,
    request: &Request,
    audit: &AuditContext<'_>,
    deferred: &Deferred,
) -> Result<u64, Error> {
    let path = CanonicalPath::new(&request.path, request.operation)?;
    limits::check(request)?;
    let (mut tx, now_ms) = transaction::begin(&kernel.barrier).await?;
    let (location, target, permit) =
        authorization::decide(kernel, request, &path, &[], now_ms, &mut tx)?;
    audit.request(&location, &target, &permit, &mut tx).await?;
    if !matches!(target, Target::System { route, serves: true, .. } if route.effect == Effect::Stream)
    {
        return Err(errors::unsupported_operation());
    }
    let paid = retry::finished(use_count::prepay(kernel, &target, &permit, &tx).await)?;
    paid.ok_or_else(errors::lost_too_many_races)?;
    let (location, permit, client) = (&location, &permit, &Client::default());
    let (unique, computed) = (kernel.ports.random(), &Computed::default());
    let call = Call {
        request,
        location,
        permit,
        now_ms,
        unique,
        computed,
        client,
        audit,
        deferred,
        approved: &NO_APPROVAL,
    };
    call.observe(kernel, &target, &Response::default(), &[], &mut tx)?;
    // Even a part of a download reveals data. A restore would erase an earlier record of itself.
    if request.operation.reads() {
        deferred.run();
    }
    Ok(tx.view().revision())
}
