//! The generic cell rate algorithm (ITU-T I.371) in a table of fixed size.
//!
//! A keyed hash of the quota and the client selects a set of four slots, so a client cannot target
//! another's slot. A full set evicts the slot that becomes idle first, whose client can then exceed
//! the quota slightly.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use conclave_ports::Ports;

use super::{RateLimitStatus, RateQuota};

const SETS: usize = 4096;
const SLOTS_PER_SET: usize = 4;

/// The allowed request rate of one client. Times are in microseconds.
pub(super) struct Rate {
    burst: u64,
    /// The sustained interval between requests.
    step_us: u64,
    block_us: u64,
}

/// The key by which requests are counted.
#[derive(Debug, Clone, Copy)]
pub(super) enum Subject<'a> {
    Address(Option<IpAddr>),
    /// An entity ID.
    Entity(&'a str),
}

/// One client's usage.
#[derive(Clone, Copy, Default)]
struct Slot {
    /// The keyed hash of the quota and the client; 0 for an unused slot.
    tag: u64,
    /// When the full burst is available again.
    full_us: u64,
    blocked_until_us: u64,
}

/// This node's counters, allocated on first use.
#[derive(Default)]
pub(super) struct Limiter(Mutex<Option<Table>>);

struct Table {
    key: [u8; 16],
    slots: Box<[Slot]>,
}

impl Rate {
    pub(super) fn new(quota: &RateQuota) -> Self {
        Self::with_rate(quota, quota.rate)
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::cast_precision_loss,
        reason = "a quota is validated as positive and bounded when it is written; a step is rounded"
    )]
    pub(super) fn with_rate(quota: &RateQuota, rate: f64) -> Self {
        let interval_us = quota.interval_ms.max(1) as f64 * 1000.0;
        Self {
            burst: (rate as u64).max(1),
            step_us: ((interval_us / rate) as u64).max(1),
            block_us: quota.block_ms.saturating_mul(1000),
        }
    }

    fn charge(&self, slot: &mut Slot, now_us: u64) -> RateLimitStatus {
        if now_us < slot.blocked_until_us {
            return self.refused(slot, now_us);
        }
        // The latest `full_us` at which the burst allowance has room for one more request.
        let latest_us = now_us.saturating_add(self.step_us.saturating_mul(self.burst - 1));
        let full_us = slot.full_us.max(now_us);
        if full_us > latest_us {
            if self.block_us > 0 {
                slot.blocked_until_us = now_us.saturating_add(self.block_us);
            }
            return self.refused(slot, now_us);
        }
        slot.full_us = full_us.saturating_add(self.step_us);
        RateLimitStatus {
            allowed: true,
            shown: false,
            limit: self.burst,
            remaining: match latest_us.checked_sub(slot.full_us) {
                Some(left_us) => left_us / self.step_us + 1,
                None => 0,
            },
            reset_s: whole_seconds(slot.full_us - now_us),
            retry_after_s: 0,
        }
    }

    fn refused(&self, slot: &Slot, now_us: u64) -> RateLimitStatus {
        let reach_us = self.step_us.saturating_mul(self.burst - 1);
        let next_us = slot.full_us.saturating_sub(reach_us).max(slot.blocked_until_us);
        let full_us = slot.full_us.max(slot.blocked_until_us);
        RateLimitStatus {
            allowed: false,
            shown: false,
            limit: self.burst,
            remaining: 0,
            reset_s: whole_seconds(full_us.saturating_sub(now_us)),
            retry_after_s: whole_seconds(next_us.saturating_sub(now_us)).max(1),
        }
    }
}

impl Limiter {
    /// Counts a request under the quota with this id.
    pub(super) fn charge(
        &self,
        id: u64,
        rate_limit: &Rate,
        subject: Subject<'_>,
        now: Duration,
        ports: &Ports,
    ) -> RateLimitStatus {
        let now_us = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
        let mut table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let table = table.get_or_insert_with(|| Table {
            key: ports.random(),
            slots: vec![Slot::default(); SETS * SLOTS_PER_SET].into_boxed_slice(),
        });
        rate_limit.charge(table.slot(id, subject), now_us)
    }
}

impl Table {
    fn slot(&mut self, id: u64, subject: Subject<'_>) -> &mut Slot {
        let hash = self.hash(id, subject);
        let set = usize::try_from(hash % SETS as u64).expect("a set's number is small");
        let slots = &mut self.slots[set * SLOTS_PER_SET..][..SLOTS_PER_SET];
        let tag = hash.max(1);
        let at = slots.iter().position(|slot| slot.tag == tag).unwrap_or_else(|| {
            let idle_at = |at: &usize| slots[*at].full_us.max(slots[*at].blocked_until_us);
            let at = (0..SLOTS_PER_SET).min_by_key(idle_at).expect("a set has slots");
            slots[at] = Slot { tag, ..Slot::default() };
            at
        });
        &mut slots[at]
    }

    /// `SipHash(key ‖ quota ‖ address or entity)`. IPv6 addresses are grouped by /64.
    fn hash(&self, id: u64, subject: Subject<'_>) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.key.hash(&mut hasher);
        id.hash(&mut hasher);
        match subject {
            Subject::Address(None) => 0_u8.hash(&mut hasher),
            Subject::Address(Some(address)) => match address.to_canonical() {
                IpAddr::V4(address) => (4_u8, address.octets()).hash(&mut hasher),
                IpAddr::V6(address) => (6_u8, &address.octets()[..8]).hash(&mut hasher),
            },
            Subject::Entity(id) => (1_u8, id).hash(&mut hasher),
        }
        hasher.finish()
    }
}

fn whole_seconds(us: u64) -> u64 {
    us.div_ceil(1_000_000)
}
