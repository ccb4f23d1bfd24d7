//! The lease workload. A lease must last its TTL despite leader changes and clock jumps. Its
//! credential must work for that long, and must eventually be revoked.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use conclave_core::internal::clock;
use conclave_core::{ErrorCode, Operation};
use conclave_ports::Clock;

use super::{CLIENTS, Client, RequestOutcome, classify, json};
use crate::cluster::{Cluster, HEAL_TIMEOUT};
use crate::invariants::{LeaseTiming, Violation};

/// The mount path of the engine that issues leases.
pub(crate) const MOUNT: &str = "lend";
const CREDENTIAL_WORKS: &str = "a credential works while its lease is valid";
const REVOKED_IS_INVALID: &str = "a revoked lease is invalid";
const NO_ORPHANS: &str = "no credential is orphaned after recovery";
const LEASES_MAX: usize = 4;
/// Short, so that most leases expire before the whole cluster restarts.
const TTL_S_MAX: u64 = 3;

/// A lease and its credential.
struct Lease {
    id: String,
    key: String,
    timing: LeaseTiming,
}

/// Issues, looks up, renews and revokes leases on random nodes until `deadline`.
pub(crate) async fn run_leases(cluster: Arc<Cluster>, seed: u64, deadline: Duration) {
    let mut client = Client::new(cluster.clone(), seed, CLIENTS + 2);
    let mut leases = VecDeque::new();
    while cluster.has_no_violation() && cluster.world.clock.elapsed() < deadline {
        let pause = client.rng.duration(0, 200_000);
        cluster.world.clock.sleep(pause).await;
        if leases.len() < LEASES_MAX {
            leases.extend(client.issue_lease().await);
        }
        if let Some(lease) = leases.pop_front() {
            leases.extend(client.use_lease(lease).await);
        }
    }
}

/// Checks that every credential in the external system is eventually revoked.
pub(crate) async fn expect_all_revoked(cluster: &Cluster) {
    let external = &cluster.world.external;
    external.heal();
    confirm_time(cluster).await;
    if !cluster.eventually(HEAL_TIMEOUT, || external.valid_credentials() == 0).await {
        let detail = format!("{} credentials still work", external.valid_credentials());
        cluster.world.report(Violation::new(NO_ORPHANS, detail));
    }
}

/// Ends a clock hold as an operator would, because no lease is revoked during one.
async fn confirm_time(cluster: &Cluster) {
    for (_, running) in cluster.serving() {
        let (ledger, view) = (running.ledger.as_ref(), running.ledger.view());
        if running.raft.leads() && clock::hold(&*view).is_ok_and(|hold| hold.is_some()) {
            // A failure shows as credentials that still work.
            drop(clock::store(ledger, &*view, vec![clock::hold_write(None)]).await);
        }
    }
}

impl Client {
    async fn issue_lease(&mut self) -> Option<Lease> {
        let (ttl_s, requested_at) = (1 + self.rng.below(TTL_S_MAX), self.now());
        let path = format!("{MOUNT}/keys/{ttl_s}");
        let RequestOutcome::Acknowledged(reply) =
            classify(self.send_to_any(Operation::Read, &path, "").await)
        else {
            return None;
        };
        let timing = LeaseTiming {
            ttl: Duration::from_secs(ttl_s),
            requested_at,
            acknowledged_at: self.now(),
        };
        let key = json(&reply.data)?["key"].as_str()?.to_owned();
        self.event(format_args!("key {key} is leased for {ttl_s} s"));
        self.cluster.world.count(|coverage| coverage.leases += 1);
        Some(Lease { id: reply.lease_id, key, timing })
    }

    /// Looks up, renews or revokes a lease. Returns `None` once it has ended or its expiry is
    /// unknown.
    async fn use_lease(&mut self, lease: Lease) -> Option<Lease> {
        match self.rng.below(100) {
            0..80 => self.check_lease(lease).await,
            80..93 => self.renew_lease(lease).await,
            _ => self.revoke_lease(&lease).await,
        }
    }

    async fn check_lease(&mut self, lease: Lease) -> Option<Lease> {
        let requested_at = self.now();
        let Some(valid) = self.is_valid(&lease).await else { return Some(lease) };
        // The cluster time follows a majority of the wall clocks, which may have jumped.
        if self.cluster.may_have_reset_time(lease.timing.requested_at) {
            return None;
        }
        let Lease { key, timing, .. } = &lease;
        self.event(format_args!("the lease on {key} is valid: {valid}"));
        self.cluster.world.check(timing.check(valid, (requested_at, self.now())));
        if !valid {
            self.cluster.world.count(|coverage| coverage.leases_ended += 1);
            return None;
        }
        if !self.cluster.world.external.was_valid_at(key, requested_at) {
            self.report_violation(
                CREDENTIAL_WORKS,
                format!("{key} fails although its lease is valid"),
            );
        }
        Some(lease)
    }

    /// Asks a random node whether the lease is valid. Returns `None` without a definite response.
    async fn is_valid(&mut self, lease: &Lease) -> Option<bool> {
        let body = format!(r#"{{"lease_id":"{}"}}"#, lease.id);
        match self.send_to_any(Operation::Write, "sys/leases/lookup", &body).await? {
            Ok(_) => Some(true),
            Err(error) => (error.code == ErrorCode::InvalidRequest).then_some(false),
        }
    }

    async fn renew_lease(&mut self, lease: Lease) -> Option<Lease> {
        let (ttl_s, requested_at) = (1 + self.rng.below(TTL_S_MAX), self.now());
        let body = format!(r#"{{"lease_id":"{}","increment":{ttl_s}}}"#, lease.id);
        match classify(self.send_to_any(Operation::Write, "sys/leases/renew", &body).await) {
            RequestOutcome::Acknowledged(_) => {
                self.event(format_args!("the lease on {} has {ttl_s} s more", lease.key));
                let timing = LeaseTiming {
                    ttl: Duration::from_secs(ttl_s),
                    requested_at,
                    acknowledged_at: self.now(),
                };
                Some(Lease { timing, ..lease })
            }
            RequestOutcome::Rejected(_) => Some(lease),
            RequestOutcome::Unknown => None,
        }
    }

    async fn revoke_lease(&mut self, lease: &Lease) -> Option<Lease> {
        let body = format!(r#"{{"lease_id":"{}"}}"#, lease.id);
        let response = self.send_to_any(Operation::Write, "sys/leases/revoke", &body).await;
        if matches!(classify(response), RequestOutcome::Acknowledged(_))
            && self.is_valid(lease).await == Some(true)
        {
            self.report_violation(
                REVOKED_IS_INVALID,
                format!("the lease on {} is valid", lease.key),
            );
        }
        None
    }

    fn now(&self) -> Duration {
        self.cluster.world.clock.elapsed()
    }
}
