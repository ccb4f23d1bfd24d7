//! Unsealing without an operator, and renewal of the key services' credentials.

use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use conclave_barrier::{Barrier, RootKey, SealRecord};
use conclave_seal::{Backend, SealError, share_recipient};

use super::phase::Phase;
use super::{Node, Running};

/// The state of a node's attempts to unseal itself.
#[derive(Default)]
pub(super) struct AutoUnseal {
    /// Why the last attempt failed; empty if it did not.
    pub(super) failure: String,
    /// Whether an operator sealed this process, as opposed to an earlier one.
    pub(super) sealed_since_start: bool,
    /// When a failure is logged next, on the monotonic clock.
    warning_due: Duration,
    in_background: bool,
}

impl Node {
    /// One attempt: with a root key that is still in memory, the configured seals, or a peer.
    pub(super) async fn try_auto_unseal(&self) {
        self.unseal_with_kept_key().await;
        if !self.seal.has_key_service() {
            return self.unseal_with_seals().await;
        }
        // A key service may hang, which must not delay the caller's other work.
        if std::mem::replace(&mut self.auto_unseal().in_background, true) {
            return;
        }
        let node = self.me();
        let attempt = async move {
            node.unseal_with_seals().await;
            node.ports.clock.sleep(RETRY_INTERVAL).await;
            node.auto_unseal().in_background = false;
        };
        self.ports.spawn.spawn("auto-unseal", Box::pin(attempt));
    }

    async fn unseal_with_kept_key(&self) {
        let _one = self.transition.lock().await;
        let Some((running, _)) = self.awaits_auto_unseal() else { return };
        // A statement of its own: the guard must not live as long as the branch.
        let kept = self.kept_root_key().as_ref().map(RootKey::danger_copy);
        // One that does not open may be ahead of this node's state, or replaced too long ago.
        if let Some(kept) = kept
            && let Ok(barrier) = Barrier::reopen(running.ledger.clone(), self.ports.clone(), kept)
            && let Err(error) = self.serve_with(&running, Arc::new(barrier))
        {
            tracing::debug!(%error, "the root key in memory did not unseal this node");
        }
    }

    async fn unseal_with_seals(&self) {
        let Some((_, record)) = self.awaits_auto_unseal() else { return };
        let Ok(mut root_key) = self.decrypt_root_key(&record).await else { return };
        let _one = self.transition.lock().await;
        let Some((running, _)) = self.awaits_auto_unseal() else { return };
        if root_key.is_none() && self.config.peer_unseal.allow {
            root_key = self.fetch_root_key(&running).await;
        }
        let Some(root_key) = root_key else { return };
        if let Err(error) = self.open_barrier(&running, root_key) {
            tracing::warn!(%error, "auto-unseal obtained a root key that does not decrypt the keyring");
        } else if self.identities.sealed_on_purpose()
            && let Err(error) = self.identities.set_sealed_on_purpose(false)
        {
            tracing::warn!(%error, "failed to record that this node is unsealed");
        }
    }

    /// A node that an operator sealed waits for an operator. If the cluster has neither shares nor
    /// a static key to enter, it waits only until it restarts.
    fn awaits_auto_unseal(&self) -> Option<(Arc<Running>, SealRecord)> {
        let Phase::Sealed(running) = self.phase() else { return None };
        let record = self.seal_record(&running).ok()?;
        let has_manual_key = share_recipient(&record).is_some() || has_static_key(&record);
        let stays_sealed = self.identities.sealed_on_purpose()
            && (has_manual_key || self.auto_unseal().sealed_since_start);
        (!stays_sealed).then_some((running, record))
    }

    /// Tries the configured seals, and reports a failure in the status, the log and the metrics.
    pub(super) async fn decrypt_root_key(
        &self,
        record: &SealRecord,
    ) -> Result<Option<RootKey>, SealError> {
        let outcome = self.seal.unseal(record).await;
        let (mut state, now) = (self.auto_unseal(), self.ports.clock.monotonic());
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

    /// Keeps the credentials of each key service valid, whether or not the node is sealed.
    pub(super) fn spawn_credential_renewal(&self) {
        for seal in self.seal.all() {
            let Backend::Service(_, service) = &seal.backend else { continue };
            let (service, name) = (Arc::downgrade(service), seal.name.clone());
            let clock = self.ports.clock.clone();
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
            self.ports.spawn.spawn("seal credentials", Box::pin(renewal));
        }
    }

    pub(super) fn auto_unseal(&self) -> MutexGuard<'_, AutoUnseal> {
        self.auto_unseal.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a static key alone decrypts the record.
pub(super) fn has_static_key(record: &SealRecord) -> bool {
    record.recipients.iter().any(|recipient| recipient.kind == "static")
}

const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const WARNING_INTERVAL: Duration = Duration::from_secs(30);
