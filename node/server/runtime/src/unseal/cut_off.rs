//! Lets a read replica that restarted during an outage serve local reads again.
//!
//! Such a node can neither pass its start-up handshake nor know what it has missed, so it never
//! unseals itself. A threshold of shares overrides that for one `outage_allowance`. The handshake
//! continues, and Raft receives no message until it has passed.

use std::sync::Arc;

use conclave_core::Error;
use conclave_seal::Share;

use super::Unsealer;
use crate::base::Transition;
use crate::data_dir::MemberStore;
use crate::errors::{from_identity, internal, starting};
use crate::local_reads::LocalReads;
use crate::phase::Phase;
use crate::running::{Running, applied_seal_record};

impl Unsealer {
    /// Whether shares can unseal this node before its handshake has passed. A state that a power
    /// cut has discarded does not qualify: only a leader knows how much of the log to replay.
    pub(crate) fn may_serve_cut_off(&self, store: &MemberStore) -> bool {
        let is_replica = |members: Vec<conclave_proto::v1::Member>| {
            members.iter().any(|member| member.node_id == store.node_id && !member.voter_wanted)
        };
        self.base.config.local_reads.is_some_and(|it| it.outage_allowance > it.max_staleness)
            && !store.promotion.is_pending()
            && is_replica(store.applied_members())
            && applied_seal_record(store).is_some()
    }

    /// Accepts one share in [`Phase::Starting`], and serves once the threshold is reached.
    pub(crate) async fn submit_share_cut_off(
        &self,
        transition: &Transition<'_>,
        store: Arc<MemberStore>,
        local: &LocalReads,
        share: Share,
        reset: bool,
    ) -> Result<(), Error> {
        if reset {
            self.reset_shares();
            return Ok(());
        }
        let record = applied_seal_record(&store).filter(|_| self.may_serve_cut_off(&store));
        let record = self.unmask(record.ok_or_else(|| starting(&store.promotion))?).await?;
        let Some(root_key) = self.add_share(&record, share)? else { return Ok(()) };
        // Raft would start elections if the log ended with a promotion of this node.
        let logged = store.promotion.stored_position().map_err(internal)?.membership;
        if logged.iter().flat_map(|it| &it.configs).any(|it| it.node_ids.contains(&store.node_id)) {
            return Err(starting(&store.promotion));
        }
        let running = Running::start(store).await.map_err(|error| {
            self.base.fail(format!("{error:#}"));
            Error::internal(format!("{error:#}"))
        })?;
        running.set_awaits_handshake(true);
        local.restart_allowance(&running);
        self.base.set_phase(Phase::Sealed(running.clone()));
        self.unseal_with_key(transition, &running, root_key)?;
        tracing::warn!("unsealed without a quorum; serving local reads for `outage_allowance`");
        self.identities.set_sealed_on_purpose(false).map_err(from_identity)
    }
}
