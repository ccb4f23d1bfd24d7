//! Routes the requests for the list of problems.
//!
//! The leader makes the list, because it knows since when each problem lasts. If it cannot, this
//! node does, as for any other read.

use std::pin::pin;
use std::sync::Arc;

use conclave_core::internal::is_for_route;
use conclave_core::{ClientRequest, Error, ErrorCode, Request, Served};
use conclave_gateway::Hangup;
use conclave_routes::problems::LIST;

use super::Forwarder;
use crate::errors::sealed;

impl Forwarder {
    pub(crate) fn is_for_problems(&self, request: &Request) -> bool {
        // The first test spares other requests the routing.
        request.path.ends_with(LIST.pattern)
            && self.base.core().is_ok_and(|core| {
                core.reads_anywhere(request) && is_for_route(core.kernel(), request, LIST.pattern)
            })
    }

    pub(crate) async fn dispatch_problems(&self, request: ClientRequest, hangup: Hangup) -> Served {
        let (phase, request) = (self.base.phase(), Arc::new(request));
        let (running, core) = phase.serving()?;
        if let Some(leader) = running.remote_leader() {
            let forwarded = Box::pin(self.forward(running, core, &leader, &request));
            let within = self.base.ports.within(request.time_limit / 2, forwarded);
            match self.while_unsealed(core, pin!(within)).await.ok_or_else(sealed)? {
                // A leader of an earlier version lacks the route.
                Ok(Err(reply)) if is_outage(&reply.error) || is_missing(&reply.error) => {}
                Ok(served) => return served,
                Err(_) => {}
            }
        }
        Box::pin(self.dispatch_read(phase.clone(), request, hangup)).await
    }
}

fn is_outage(error: &Error) -> bool {
    use ErrorCode::{DeadlineExceeded, NoLeader, OutcomeUnknown, Unavailable};
    matches!(error.code, Unavailable | NoLeader | DeadlineExceeded | OutcomeUnknown)
}

fn is_missing(error: &Error) -> bool {
    error.code == ErrorCode::NotFound
}
