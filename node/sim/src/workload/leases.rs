//! Somebody who borrows. What is lent lives as long as was said, whoever leads and whatever clocks show;
//! what it stands for is there as long, and comes back.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use conclave_core::{ErrorCode, Operation};
use conclave_ports::Clock;

use super::{CLIENTS, Client, Told, json, told};
use crate::cluster::{Cluster, HEAL_MAX};
use crate::invariants::{Term, Violation};

/// Where the engine that lends is mounted.
pub(crate) const MOUNT: &str = "lend";
const OPENS: &str = "a credential works while its lease is valid";
const ENDED: &str = "a revoked lease is invalid";
const ALL_BACK: &str = "no credential is orphaned after recovery";
const LOANS_MAX: usize = 4;
/// Short, so that most leases end before the whole cluster restarts.
const TTL_S_MAX: u64 = 3;

/// A lease and the key that it is on.
struct Loan {
    id: String,
    key: String,
    term: Term,
}

/// Borrows, asks any node how the leases do, prolongs some and gives some back, until `end`.
pub(crate) async fn keep_borrowing(cluster: Arc<Cluster>, seed: u64, end: Duration) {
    let mut client = Client::new(cluster.clone(), seed, CLIENTS + 2);
    let mut loans = VecDeque::new();
    while cluster.goes_on() && cluster.world.clock.elapsed() < end {
        let pause = client.dice.duration(0, 200_000);
        cluster.world.clock.sleep(pause).await;
        if loans.len() < LOANS_MAX {
            loans.extend(client.borrow().await);
        }
        if let Some(loan) = loans.pop_front() {
            loans.extend(client.attend_to(loan).await);
        }
    }
}

/// Waits until the door outside knows no key any more.
pub(crate) async fn expect_all_back(cluster: &Cluster) {
    let door = &cluster.world.door;
    door.mend();
    if !cluster.eventually(HEAL_MAX, || door.open_keys() == 0).await {
        let text = format!("{} credentials still work", door.open_keys());
        cluster.world.report(Violation::new(ALL_BACK, text));
    }
}

impl Client {
    async fn borrow(&mut self) -> Option<Loan> {
        let (ttl_s, asked) = (1 + self.dice.below(TTL_S_MAX), self.now());
        let path = format!("{MOUNT}/keys/{ttl_s}");
        let Told::Yes(reply) = told(self.send(Operation::Read, &path, "").await) else {
            return None;
        };
        let term = Term { ttl: Duration::from_secs(ttl_s), asked, told: self.now() };
        let key = json(&reply.data)?["key"].as_str()?.to_owned();
        self.event(format_args!("key {key} is leased for {ttl_s} s"));
        self.cluster.world.count(|coverage| coverage.leases += 1);
        Some(Loan { id: reply.lease_id, key, term })
    }

    /// Nothing once the lease is over, or nobody can tell how long it lives.
    async fn attend_to(&mut self, loan: Loan) -> Option<Loan> {
        match self.dice.below(100) {
            0..80 => self.look_at(loan).await,
            80..93 => self.prolong(loan).await,
            _ => self.return_early(&loan).await,
        }
    }

    async fn look_at(&mut self, loan: Loan) -> Option<Loan> {
        let asked = self.now();
        let Some(alive) = self.is_alive(&loan).await else { return Some(loan) };
        // A cluster that forgot the time takes it from clocks, which may have jumped.
        if self.cluster.may_have_forgotten_time(loan.term.asked) {
            return None;
        }
        let Loan { key, term, .. } = &loan;
        self.event(format_args!("the lease on {key} is valid: {alive}"));
        self.cluster.world.check(term.seen(alive, (asked, self.now())));
        if !alive {
            self.cluster.world.count(|coverage| coverage.leases_ended += 1);
            return None;
        }
        if !self.cluster.world.door.opened_at(key, asked) {
            self.violated(OPENS, format!("{key} fails although its lease is valid"));
        }
        Some(loan)
    }

    /// Whether some node lets it live; nothing where none says.
    async fn is_alive(&mut self, loan: &Loan) -> Option<bool> {
        let body = format!(r#"{{"lease_id":"{}"}}"#, loan.id);
        match self.send(Operation::Write, "sys/leases/lookup", &body).await? {
            Ok(_) => Some(true),
            Err(refusal) => (refusal.code == ErrorCode::InvalidRequest).then_some(false),
        }
    }

    async fn prolong(&mut self, loan: Loan) -> Option<Loan> {
        let (ttl_s, asked) = (1 + self.dice.below(TTL_S_MAX), self.now());
        let body = format!(r#"{{"lease_id":"{}","increment":{ttl_s}}}"#, loan.id);
        match told(self.send(Operation::Write, "sys/leases/renew", &body).await) {
            Told::Yes(_) => {
                self.event(format_args!("the lease on {} has {ttl_s} s more", loan.key));
                let term = Term { ttl: Duration::from_secs(ttl_s), asked, told: self.now() };
                Some(Loan { term, ..loan })
            }
            Told::No(_) => Some(loan),
            Told::Unknown => None,
        }
    }

    async fn return_early(&mut self, loan: &Loan) -> Option<Loan> {
        let body = format!(r#"{{"lease_id":"{}"}}"#, loan.id);
        let answer = self.send(Operation::Write, "sys/leases/revoke", &body).await;
        if matches!(told(answer), Told::Yes(_)) && self.is_alive(loan).await == Some(true) {
            self.violated(ENDED, format!("the lease on {} is valid", loan.key));
        }
        None
    }

    fn now(&self) -> Duration {
        self.cluster.world.clock.elapsed()
    }
}
