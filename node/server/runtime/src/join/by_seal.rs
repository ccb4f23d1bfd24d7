//! Joining by decrypting the root key, which needs only a member's address, like Vault's
//! `retry_join`.
//!
//! The node fetches the cluster's *seal record*, which holds the wrapped root key, and decrypts it
//! with key shares or auto-unseal. It authenticates its join with a secret derived from that key,
//! and unseals with the key once it has received the state.

use std::sync::MutexGuard;
use std::time::Duration;

use conclave_barrier::{RootKey, SealRecord};
use conclave_core::{Error, ErrorCode};
use conclave_seal::Share;
use futures::StreamExt as _;
use futures::stream::FuturesOrdered;

use super::{Credential, Joiner, WARNING_INTERVAL};
use crate::base::Transition;
use crate::errors::{from_seal, not_initialized};
use crate::peer::{
    JoinError, SEAL_ANSWER_ID, derive_seal_answer, most_informative, seal_record_for,
};
use crate::phase::Phase;

/// A join that waits for the root key to be decrypted. Its seal record is not authenticated yet.
pub(super) struct PendingJoin {
    record: SealRecord,
    addresses: Vec<String>,
    non_voter: bool,
}

impl Joiner {
    /// The seal record of the cluster that this node joins once it has the root key.
    pub(crate) fn pending_record(&self) -> Option<SealRecord> {
        self.pending().as_ref().map(|pending| pending.record.clone())
    }

    /// Accepts one key share on an uninitialized node, and joins once the threshold is reached.
    pub(crate) async fn submit_share(
        &self,
        transition: &Transition<'_>,
        share: Share,
        reset: bool,
    ) -> Result<(), Error> {
        if reset {
            self.unsealer.reset_shares();
            return Ok(());
        }
        let peers = self.peer_addresses();
        let has_peers = !peers.is_empty();
        if has_peers && self.join_secret.is_none() && self.pending_record().is_none() {
            // The cluster may have been initialized since this node last contacted it.
            match self.fetch_seal_record(peers, self.joins_as_replica()).await {
                Err(error) if error.code == ErrorCode::PermissionDenied => return Err(error),
                _ => {}
            }
        }
        let missing = if has_peers { not_joined_yet } else { not_initialized };
        let record = self.unsealer.unmask(self.pending_record().ok_or_else(missing)?).await?;
        match self.unsealer.add_share(&record, share)? {
            Some(root_key) => self.join_with_root_key(transition, root_key).await,
            None => Ok(()),
        }
    }

    /// Polls the `retry_join` peers for their seal record until this node has joined. Joins as soon
    /// as a configured seal decrypts the record.
    pub(super) async fn retry_by_seal(&self) {
        let (clock, non_voter) = (&self.base.ports.clock, self.joins_as_replica());
        let mut warning_due = clock.monotonic() + WARNING_INTERVAL;
        while self.replica.is_new() {
            let attempt = async {
                self.fetch_seal_record(self.peer_addresses(), non_voter).await?;
                let transition = self.base.lock_transition().await;
                self.join_by_auto_seal(&transition).await
            };
            let (outcome, now) = (attempt.await, clock.monotonic());
            if let Err(error) = outcome
                && now >= warning_due
            {
                warning_due = now + WARNING_INTERVAL;
                tracing::warn!(%error, "not joined yet; retrying");
            }
            clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Starts a pending join with the seal record of the first address that responds.
    pub(super) async fn fetch_seal_record(
        &self,
        addresses: Vec<String>,
        non_voter: bool,
    ) -> Result<(), Error> {
        if self.base.is_tiebreaker() {
            return Err(Error::invalid(
                "a tiebreaker joins only with a join token or the join secret",
            ));
        }
        let record = self.first_seal_record(&addresses, Some(self.base.node_name())).await?;
        self.set_pending(PendingJoin { record, addresses, non_voter });
        Ok(())
    }

    /// The seal record of the first address that has one. All are contacted at once, so that their
    /// look-ups and timeouts do not add up.
    ///
    /// # Errors
    /// `PermissionDenied` if a member expects a tiebreaker under `name`.
    pub(super) async fn first_seal_record(
        &self,
        addresses: &[String],
        name: Option<&str>,
    ) -> Result<SealRecord, Error> {
        let (ports, mut requests) = (&self.base.ports, FuturesOrdered::new());
        for address in addresses {
            requests.push_back(seal_record_for(self.replica.tls(), ports, address, name));
        }
        let (mut record, mut errors) = (None, Vec::new());
        while record.is_none()
            && let Some(response) = requests.next().await
        {
            record = response.map_err(|error| errors.push(error)).ok();
        }
        if name.is_some() {
            // A sealed member cannot read the names, so the others get a moment to object.
            let others = async {
                while let Some(response) = requests.next().await {
                    errors.extend(response.err());
                }
            };
            let _ = ports.within(OBJECTION_WAIT_MAX, others).await;
        }
        if let Some(refusal) = errors.iter().find(|it| matches!(it, JoinError::Refused { .. })) {
            self.clear_pending();
            self.unsealer.reset_shares();
            return Err(self.targets().error(refusal, ErrorCode::PermissionDenied));
        }
        record.ok_or_else(|| match most_informative(errors) {
            Some(error) => self.targets().error(&error, ErrorCode::InvalidRequest),
            None => Error::invalid("no address of a member is known; name one in the request"),
        })
    }

    /// Completes the pending join, if there is one and the configured seals decrypt its record.
    pub(super) async fn join_by_auto_seal(&self, transition: &Transition<'_>) -> Result<(), Error> {
        if !matches!(self.base.phase(), Phase::Uninitialized) {
            return Ok(());
        }
        let Some(record) = self.pending_record() else { return Ok(()) };
        match self.unsealer.decrypt_root_key(&record).await.map_err(from_seal)? {
            Some(root_key) => self.join_with_root_key(transition, root_key).await,
            None => Ok(()),
        }
    }

    pub(super) fn clear_pending(&self) {
        *self.pending() = None;
    }

    /// Stores the pending join. Discards the submitted shares if the seal record has changed.
    fn set_pending(&self, new: PendingJoin) {
        let mut pending = self.pending();
        if pending.as_ref().is_none_or(|old| old.record != new.record) {
            self.unsealer.reset_shares();
            tracing::info!(
                cluster = new.record.cluster_name,
                "this node joins its cluster once it is unsealed"
            );
        }
        *pending = Some(new);
    }

    async fn join_with_root_key(
        &self,
        transition: &Transition<'_>,
        root_key: RootKey,
    ) -> Result<(), Error> {
        let (cluster_id, addresses, non_voter) = self
            .pending()
            .as_ref()
            .map(|join| (join.record.cluster_id, join.addresses.clone(), join.non_voter))
            .ok_or_else(not_initialized)?;
        let credential = Credential {
            addresses,
            token_id: SEAL_ANSWER_ID.to_vec(),
            secret: derive_seal_answer(&root_key, &cluster_id),
        };
        let reply = self.send_join(credential, non_voter).await;
        let reply = reply.map_err(|error| self.targets().error(&error, ErrorCode::Unavailable))?;
        // Auto-unseal uses the key once the state has arrived.
        self.unsealer.retain_root_key(Some(root_key));
        let joined = self.become_member(transition, reply).await;
        joined.inspect_err(|_| self.unsealer.retain_root_key(None))
    }

    fn pending(&self) -> MutexGuard<'_, Option<PendingJoin>> {
        self.pending.lock().expect("no code panics while it holds this")
    }
}

fn not_joined_yet() -> Error {
    Error::new(
        ErrorCode::NotInitialized,
        "this node has not joined its `retry_join` peers yet; check that one of them is initialized and reachable, then try again",
    )
}

const OBJECTION_WAIT_MAX: Duration = Duration::from_millis(500);
/// Bounds how long a waiting node keeps the old seal record after a rekey.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
