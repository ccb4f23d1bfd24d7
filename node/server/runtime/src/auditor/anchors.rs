//! Commits *anchors* to the replicated state: the head (latest sequence number and hash) of each of
//! this node's audit logs. They reveal if a log is later truncated, replaced or rolled back.
//!
//! Anchors are sent at most once a second under load, and within about ten seconds of a record
//! otherwise. A final one at shutdown covers the last line.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conclave_barrier::Route;
use conclave_core::{AuditHead, Core, Error, ErrorCode};

use super::Auditor;
use crate::errors::no_leader;
use crate::forwarding::wire::{decrypt_reply, encrypt_audit_heads};
use crate::phase::Phase;
use crate::running::Running;

/// The time of the last attempt, and each device's last anchored sequence number.
#[derive(Default)]
struct Anchored {
    at: Duration,
    seqs: BTreeMap<[u8; 16], u64>,
}

impl Auditor {
    pub(crate) fn spawn_anchoring(self: &Arc<Self>) {
        let (interval, anchored) = (ANCHOR_INTERVAL_MIN, Anchored::default());
        self.base.spawn_periodic("audit-anchors", self, interval, anchored, |this, anchored| {
            Box::pin(this.anchor_if_due(anchored))
        });
    }

    async fn anchor_if_due(&self, anchored: &mut Anchored) {
        let Phase::Unsealed(running, core) = self.base.phase() else { return };
        let heads = core.audit_heads();
        let now = self.base.ports.clock.monotonic();
        if !anchored.is_due(&heads, now) {
            return;
        }
        // Record the time before sending, so that failures are not retried faster.
        anchored.at = now;
        let sent = self.anchor(&running, &core, &heads);
        match self.base.ports.within(ANCHOR_WAIT_MAX, sent).await {
            Ok(Ok(())) => anchored.seqs = seqs(&heads),
            Ok(Err(error)) => tracing::debug!(%error, "failed to anchor the audit log"),
            Err(_) => tracing::debug!("timed out sending an audit log anchor to the leader"),
        }
    }

    pub(super) async fn anchor_closed_logs(&self) {
        let Phase::Unsealed(running, core) = self.base.phase() else { return };
        let heads = core.audit_heads();
        if heads.is_empty() {
            return;
        }
        // Retry: this node has just transferred leadership, and may not know the new leader yet.
        let sent = async {
            while let Err(error) = self.anchor(&running, &core, &heads).await {
                if error.code != ErrorCode::NoLeader {
                    return Err(error);
                }
                self.base.ports.clock.sleep(LEADER_POLL).await;
            }
            Ok(())
        };
        match self.base.ports.within(ANCHOR_WAIT_MAX, sent).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::info!(%error, "the end of the audit log has no anchor"),
            Err(_) => {
                tracing::info!("the end of the audit log has no anchor: no leader was available")
            }
        }
    }

    async fn anchor(
        &self,
        running: &Running,
        core: &Core,
        heads: &[AuditHead],
    ) -> Result<(), Error> {
        if running.raft.status().is_leader {
            return core.anchor_audit(&running.member_name(running.node_id), heads).await;
        }
        let leader = running.remote_leader().ok_or_else(no_leader)?;
        let cipher = core.barrier().peer_cipher();
        let route = Route { from: running.node_id, to: leader.node_id };
        let (message, id) = encrypt_audit_heads(cipher, route, heads)?;
        let reply = self.transport.forward(&leader, message, ANCHOR_WAIT_MAX).await;
        let reply = reply.map_err(|_| no_leader())?;
        decrypt_reply(cipher, route.back(), id, &reply).map(drop)
    }
}

impl Anchored {
    fn is_due(&self, heads: &[AuditHead], now: Duration) -> bool {
        let known = |head: &AuditHead| self.seqs.get(&head.device).copied().unwrap_or(0);
        let records = heads.iter().map(|head| head.head.seq.saturating_sub(known(head)));
        let records: u64 = records.sum();
        let waited = now.saturating_sub(self.at);
        records >= UNANCHORED_RECORDS_MAX || (records > 0 && waited >= ANCHOR_INTERVAL_MAX)
    }
}

fn seqs(heads: &[AuditHead]) -> BTreeMap<[u8; 16], u64> {
    heads.iter().map(|head| (head.device, head.head.seq)).collect()
}

const ANCHOR_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The longest that a record waits for an anchor.
const ANCHOR_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// This many unanchored records make an anchor due at once.
const UNANCHORED_RECORDS_MAX: u64 = 100;
const ANCHOR_WAIT_MAX: Duration = Duration::from_secs(2);
const LEADER_POLL: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use conclave_core::audit::Head;

    use super::*;

    #[test]
    fn many_records_are_anchored_soon_and_few_later() {
        let anchored = Anchored { at: Duration::from_secs(100), seqs: [([1; 16], 50)].into() };
        let due = |seq, now_s| {
            let head = Head { seq, hash: [0; 32] };
            let head = AuditHead { device: [1; 16], path: "file/".into(), head };
            anchored.is_due(&[head], Duration::from_secs(now_s))
        };
        assert!(!due(50, 1000), "nothing new");
        assert!(!due(51, 109) && due(51, 110));
        assert!(!due(149, 101) && due(150, 101));
        assert!(!anchored.is_due(&[], Duration::from_secs(1000)));
    }
}
