//! Routes that stream, such as backups: the pipeline decides and audits, and the node moves the bytes.

use conclave_ports::Elapsed;

use crate::audited::{OpenTrail, Trail};
use crate::call::{self, Progress};
use crate::canonical::CanonicalPath;
use crate::mounts::Target;
use crate::{Core, Error, Request, Response, errors, limits};

/// Proof that a caller may do what one of the streaming routes does. Nothing but [`Core::admit`] can
/// make one, and the node asks for it before it moves a byte. Whatever comes of the stream, its end is
/// told to [`Admitted::conclude`].
#[must_use = "the record of how the stream ended"]
pub struct Admitted {
    revision: u64,
    trail: OpenTrail,
}

impl Admitted {
    /// Everything acknowledged before the caller was admitted is at or below it.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Logs how the stream of this request ended.
    ///
    /// # Errors
    /// The answer itself; as of any request where no audit device takes its record.
    pub async fn conclude(
        self,
        request: &Request,
        answer: Result<Response, Error>,
    ) -> Result<Response, Error> {
        self.trail.conclude(request, answer).await
    }
}

impl Core {
    /// Decides whether the caller of a route that streams may do so; what it moves is the node's
    /// business then.
    ///
    /// # Errors
    /// As of a read; `UnsupportedOperation` for any other route.
    pub async fn admit(&self, request: &Request) -> Result<Admitted, Error> {
        let trail = Trail::new(self, request);
        let check = Box::pin(self.check(request, &trail));
        let admitted = match self.ports.within(request.time_limit, check).await {
            Ok(admitted) => admitted,
            Err(Elapsed) => Err(Progress::default().out_of_time()),
        };
        match admitted {
            Ok(revision) => Ok(Admitted { revision, trail: trail.leave_open() }),
            Err(error) => {
                let error = trail.refuse(error).await;
                Err(errors::log_internal(&request.id, error))
            }
        }
    }

    /// The revision that the caller was admitted at.
    async fn check(&self, request: &Request, trail: &Trail<'_>) -> Result<u64, Error> {
        let path = CanonicalPath::new(&request.path, request.operation)?;
        limits::check(request)?;
        let ledger = self.barrier.ledger();
        let point = ledger.read_barrier().await.map_err(errors::from_ledger)?;
        let mut tx = self.barrier.transaction(ledger.view());
        let now_ms = call::now_ms(&point, &tx);
        let (place, target, permit) = self.decide(request, &path, &[], now_ms, &mut tx)?;
        trail.request(&place, &target, &permit, &mut tx).await?;
        if !matches!(target, Target::System { route, serves: true, .. } if route.streams()) {
            return Err(errors::unsupported_operation());
        }
        let has_paid = self.pay_ahead(&target, &permit, &tx).await?;
        has_paid.then(|| tx.view().revision()).ok_or_else(errors::lost_too_many_races)
    }
}
