//! Routes the requests of a node with local reads.

use std::pin::pin;
use std::sync::Arc;

use conclave_core::{Access, ClientRequest, Core, ErrorCode, Request, Served};
use conclave_gateway::{Consistency, Hangup};

use super::Forwarder;
use crate::errors::sealed;
use crate::local_reads::{Admission, LocalReads, refusal};
use crate::running::Running;

/// How a request continues after its local attempts.
enum Next {
    Respond(Served),
    /// Behind a read barrier, or on the leader.
    Linearize(Access),
}

impl Forwarder {
    /// Serves a request from this node's state if both the client and the operator allow it.
    pub(crate) async fn dispatch_with(
        &self,
        local: &LocalReads,
        mut request: ClientRequest,
        hangup: Hangup,
        consistency: Consistency,
    ) -> Served {
        request.awaits_commit = true;
        let (phase, request) = (self.base.phase(), Arc::new(request));
        let (running, core) = phase.serving()?;
        // While there is a leader, it serves logins, so that it counts every failure.
        let is_local = consistency.allows_stale
            && (core.may_read_stale(&request)
                || local.is_cut_off(running) && core.may_log_in_locally(&request));
        let next = if is_local {
            let served = self.serve_locally(local, running, core, &request, &hangup, &consistency);
            self.while_unsealed(core, pin!(served)).await.ok_or_else(sealed)?
        } else {
            Next::Linearize(core.access(&request))
        };
        match next {
            Next::Respond(result) => result,
            // Forwarding over a dead link would leave the outcome of a write unknown.
            Next::Linearize(_) if local.is_cut_off(running) && !core.is_for_this_node(&request) => {
                let error = refusal("cannot serve this request alone");
                Err(Box::pin(core.refuse(&request, error)).await.into())
            }
            Next::Linearize(Access::Read) => {
                Box::pin(self.dispatch_read(phase, request, hangup)).await
            }
            Next::Linearize(Access::Write) => {
                drop(phase);
                Box::pin(self.dispatch_write(request, hangup)).await
            }
        }
    }

    /// Makes up to two attempts. The second follows an error, on state that the leader has confirmed,
    /// so a token, policy or secret that was just created elsewhere works at once.
    async fn serve_locally(
        &self,
        local: &LocalReads,
        running: &Running,
        core: &Arc<Core>,
        request: &Arc<ClientRequest>,
        hangup: &Hangup,
        consistency: &Consistency,
    ) -> Next {
        for has_failed in [false, true] {
            let read =
                match local.admit(running, request, consistency.revision_min, has_failed).await {
                    Admission::Serve(read) => read,
                    Admission::Linearize => break,
                    Admission::Refuse(reason) => {
                        count("refused");
                        let error = Box::pin(core.refuse(request, refusal(reason))).await;
                        return Next::Respond(Err(error.into()));
                    }
                };
            match self.scheduler.handle(core, request, hangup, Some(read)).await {
                Err(reply) if reply.error.code == ErrorCode::NoLeader => {
                    return to_leader(core, request);
                }
                Err(_) if !read.is_final => {}
                result => {
                    if let Some(age_ms) = read.age_ms {
                        consistency.report_state(age_ms, read.is_final);
                        count(if read.is_final { "outage" } else { "local" });
                    } else {
                        count("confirmed");
                    }
                    return Next::Respond(result);
                }
            }
        }
        count("behind");
        to_leader(core, request)
    }
}

/// Skips this node's read barrier, which would only add a round trip or time out.
fn to_leader(core: &Core, request: &Request) -> Next {
    Next::Linearize(if core.is_for_this_node(request) { Access::Read } else { Access::Write })
}

fn count(outcome: &'static str) {
    metrics::counter!("conclave_local_reads_total", "outcome" => outcome).increment(1);
}
