//! Auto-unseal, and renewal of the credentials for key management services (KMS).

use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use conclave_barrier::{Barrier, RootKey, SealRecord};
use conclave_seal::{Backend, SealError, share_recipient};

use super::Unsealer;
use crate::phase::Phase;
use crate::running::Running;
use crate::seal_migration::has_static_key;

/// The state of a node's attempts to unseal itself.
#[derive(Default)]
pub(super) struct AutoUnseal {
    /// Why the last attempt failed; empty if it did not.
    pub(super) failure: String,
    /// Whether an operator has sealed the node since this process started.
    pub(super) sealed_since_start: bool,
    /// The earliest monotonic time at which another failure is logged.
    warning_due: Duration,
    in_background: bool,
    /// Whether the log says why the node stays sealed.
    has_explained: bool,
}

impl Unsealer {
    /// Makes one attempt to unseal: with a root key that is still in memory, with the configured
    /// seals, or with the root key from the leader.
    pub(crate) async fn try_auto_unseal(self: &Arc<Self>) {
        self.unseal_with_retained_key().await;
        if !self.seals.has_key_service() {
            return self.unseal_with_seals().await;
        }
        // A KMS call may hang, so it runs in a background task, one attempt at a time.
        if std::mem::replace(&mut self.auto().in_background, true) {
            return;
        }
        let this = self.clone();
        let attempt = async move {
            this.unseal_with_seals().await;
            this.base.ports.clock.sleep(RETRY_INTERVAL).await;
            this.auto().in_background = false;
        };
        self.base.ports.spawn.spawn("auto-unseal", Box::pin(attempt));
    }

    /// Why the last attempt failed; empty if it did not.
    pub(crate) fn auto_unseal_failure(&self) -> String {
        self.auto().failure.clone()
    }

    /// Whether this node is sealed, but should unseal itself without an operator.
    pub(crate) fn expects_to_unseal(&self) -> bool {
        (self.seals.is_automatic() || self.base.config.peer_unseal.allow)
            && self.awaits_auto_unseal().is_some()
    }

    async fn unseal_with_retained_key(&self) {
        let transition = self.base.lock_transition().await;
        let Some((running, _)) = self.awaits_auto_unseal() else { return };
        // The guard must be released before `start_serving` takes the same lock.
        let retained = self.retained_key().as_ref().map(RootKey::danger_copy);
        // `reopen` fails if the key is newer than this node's state, or was rotated out too long
        // ago.
        if let Some(retained) = retained
            && let Ok(barrier) =
                Barrier::reopen(running.ledger.clone(), self.base.ports.clone(), retained)
            && let Err(error) = self.start_serving(&transition, &running, Arc::new(barrier))
        {
            tracing::debug!(%error, "the root key in memory did not unseal this node");
        }
    }

    async fn unseal_with_seals(&self) {
        let Some((_, record)) = self.awaits_auto_unseal() else { return };
        let Ok(mut root_key) = self.decrypt_root_key(&record).await else { return };
        let transition = self.base.lock_transition().await;
        let Some((running, _)) = self.awaits_auto_unseal() else { return };
        if root_key.is_none() && self.base.config.peer_unseal.allow {
            root_key = self.peers.fetch_root_key(&running).await;
        }
        let Some(root_key) = root_key else { return };
        if let Err(error) = self.unseal_with_key(&transition, &running, root_key) {
            tracing::warn!(%error, "auto-unseal obtained a root key that does not decrypt the keyring");
        } else if self.identities.sealed_on_purpose()
            && let Err(error) = self.identities.set_sealed_on_purpose(false)
        {
            tracing::warn!(%error, "failed to record that this node is unsealed");
        }
    }

    /// Returns the running node and its seal record if it is sealed and may unseal itself.
    ///
    /// A node that an operator sealed stays sealed until an operator unseals it. If the cluster has
    /// neither shares nor a static key to submit, it stays sealed only until it restarts.
    fn awaits_auto_unseal(&self) -> Option<(Arc<Running>, SealRecord)> {
        self.base.check_may_hold_keys().ok()?;
        let Phase::Sealed(running) = self.base.phase() else { return None };
        let record = running.seal_record().ok()?;
        let has_manual_key = share_recipient(&record).is_some() || has_static_key(&record);
        let stays_sealed = self.identities.sealed_on_purpose()
            && (has_manual_key || self.auto().sealed_since_start);
        if stays_sealed && !std::mem::replace(&mut self.auto().has_explained, true) {
            tracing::info!("an operator sealed this node, so it does not unseal automatically");
        }
        (!stays_sealed).then_some((running, record))
    }

    /// Decrypts the root key with the configured seals. Reports a failure in the node's status, log
    /// and metrics.
    pub(crate) async fn decrypt_root_key(
        &self,
        record: &SealRecord,
    ) -> Result<Option<RootKey>, SealError> {
        let outcome = self.seals.unseal(record).await;
        let (mut state, now) = (self.auto(), self.base.ports.clock.monotonic());
        state.failure.clear();
        if let Err(error) = &outcome {
            state.failure = format!("auto-unseal failed and is being retried: {error}");
            metrics::gauge!("conclave_seal_healthy").set(0.0);
            if now >= state.warning_due {
                state.warning_due = now + WARNING_INTERVAL;
                tracing::warn!(%error, "auto-unseal failed; retrying");
            }
        }
        outcome
    }

    /// Spawns a task for each KMS that renews its credentials, whether or not the node is sealed.
    pub(crate) fn spawn_credential_renewal(&self) {
        for seal in self.seals.all() {
            let Backend::Service(_, service) = &seal.backend else { continue };
            let (service, name) = (Arc::downgrade(service), seal.name.clone());
            let clock = self.base.ports.clock.clone();
            let renewal = async move {
                let mut backoff = RETRY_INTERVAL;
                while let Some(service) = service.upgrade() {
                    let delay;
                    (delay, backoff) = match service.renew().await {
                        Ok(None) => return,
                        Ok(Some(delay)) => (delay, RETRY_INTERVAL),
                        Err(error) => {
                            tracing::warn!(seal = name, error, "failed to renew the seal's token");
                            (backoff, WARNING_INTERVAL.min(backoff * 2))
                        }
                    };
                    clock.sleep(delay).await;
                }
            };
            self.base.ports.spawn.spawn("seal credentials", Box::pin(renewal));
        }
    }

    pub(super) fn auto(&self) -> MutexGuard<'_, AutoUnseal> {
        self.auto.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const WARNING_INTERVAL: Duration = Duration::from_secs(30);
