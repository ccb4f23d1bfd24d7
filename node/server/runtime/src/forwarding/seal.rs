//! Seals a node that reaches no quorum.
//!
//! The request is authorized and audited on this node's own state, however old that is. A token
//! that was revoked elsewhere can therefore seal the node, which takes access away and grants none.

use std::sync::Arc;

use conclave_barrier::ledger::{Ledger as _, ReadPoint};
use conclave_core::{ClientRequest, Core, Error, ErrorCode, LocalRead, Request, Served};
use conclave_gateway::Hangup;

use super::Forwarder;
use crate::running::Running;

impl Forwarder {
    pub(super) async fn seal_alone(
        &self,
        running: &Running,
        core: &Arc<Core>,
        request: &Arc<ClientRequest>,
        hangup: &Hangup,
    ) -> Served {
        let now_ms = self.base.ports.clock.wall_ms();
        let point = ReadPoint { revision: running.ledger.view().revision(), leader_ms: now_ms };
        let age_ms = now_ms.saturating_sub(running.state.applied().stamped_ms);
        self.scheduler
            .handle(core, request, hangup, Some(LocalRead::new(point, Some(age_ms), true)))
            .await
    }
}

/// Whether this is a request to seal the node, and its read barrier failed.
pub(super) fn lacks_quorum(core: &Core, request: &Request, error: &Error) -> bool {
    matches!(error.code, ErrorCode::Unavailable | ErrorCode::NoLeader | ErrorCode::DeadlineExceeded)
        && core.route_template(request.operation, &request.path) == "sys/seal"
}
