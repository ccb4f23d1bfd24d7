//! Deletes the kept response of a rekey once its new shares have been used on this node.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use conclave_barrier::internal::{delete_rekey_response, rekey_response};
use conclave_barrier::{Recipient, Route, SealRecord};
use conclave_core::Error;
use conclave_seal::{share_recipient, unmasked};

use crate::base::Base;
use crate::errors::{from_barrier, no_leader};
use crate::forwarding::wire::{decrypt_reply, encrypt_shares_used};
use crate::peer::TonicTransport;
use crate::phase::Phase;

/// Remembers which shares were used, because a node cannot commit until it is unsealed.
pub(crate) struct KeptRekey {
    base: Arc<Base>,
    transport: Arc<TonicTransport>,
    /// The copy of the root key that shares last decrypted on this node.
    used: Mutex<Option<Recipient>>,
}

impl KeptRekey {
    pub(crate) fn new(base: &Arc<Base>, transport: &Arc<TonicTransport>) -> Arc<Self> {
        Arc::new(Self { base: base.clone(), transport: transport.clone(), used: Mutex::default() })
    }

    pub(crate) fn spawn(self: &Arc<Self>) {
        self.base.spawn_periodic("kept rekey", self, INTERVAL, (), |this, ()| {
            Box::pin(async move {
                if let Err(error) = this.delete_if_used().await {
                    tracing::debug!(%error, "the kept response of a rekey is not deleted yet");
                }
            })
        });
    }

    /// Notes that a threshold of shares has decrypted `record`, which must be unmasked.
    pub(crate) fn shares_used(&self, record: &SealRecord) {
        *self.used() = share_recipient(record).cloned();
    }

    async fn delete_if_used(&self) -> Result<(), Error> {
        let Some(used) = self.used().clone() else { return Ok(()) };
        let Phase::Unsealed(running, core) = self.base.phase() else { return Ok(()) };
        let barrier = core.barrier();
        // The response is read first, so that it cannot belong to a later rekey than the seal.
        let row = rekey_response(&*barrier.ledger().view()).map_err(from_barrier)?;
        let Some(row) = row else { return Ok(()) };
        let record = barrier.current_seal().map(|(record, key)| unmasked(record, &key));
        if share_recipient(&record.map_err(from_barrier)?) != Some(&used) {
            return Ok(());
        }
        if running.raft.status().is_leader {
            return delete_rekey_response(barrier, row.revision).await.map_err(from_barrier);
        }
        let leader = running.remote_leader().ok_or_else(no_leader)?;
        let route = Route { from: running.node_id, to: leader.node_id };
        let (message, id) = encrypt_shares_used(barrier.peer_cipher(), route, row.revision)?;
        let reply = self.transport.forward(&leader, message, FORWARD_WAIT_MAX).await;
        let reply = reply.map_err(|_| no_leader())?;
        decrypt_reply(barrier.peer_cipher(), route.back(), id, &reply).map(drop)
    }

    fn used(&self) -> MutexGuard<'_, Option<Recipient>> {
        self.used.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const INTERVAL: Duration = Duration::from_secs(1);
const FORWARD_WAIT_MAX: Duration = Duration::from_secs(2);
