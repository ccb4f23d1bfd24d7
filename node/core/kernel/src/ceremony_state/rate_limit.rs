//! Limits how often an unauthenticated client can start, cancel or fail a key ceremony.

use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::{Error, ErrorCode};

/// The table has a fixed size, so an attacker cannot grow it. Clients in one bucket share its
/// limit, but submitting a valid key share is never counted.
const BUCKETS: usize = 256;
/// The most requests that a client can send in a burst.
const STEPS_MAX: u32 = 60;
/// The time in which a client regains one request.
const REFILL: Duration = Duration::from_secs(1);

/// Rate-limits key ceremony requests by client address.
pub struct CeremonyLimiter(Mutex<[Bucket; BUCKETS]>);

#[derive(Clone, Copy, Default)]
struct Bucket {
    used: u32,
    /// When `used` was last updated, on the monotonic clock.
    at: Duration,
}

impl Default for CeremonyLimiter {
    fn default() -> Self {
        Self(Mutex::new([Bucket::default(); BUCKETS]))
    }
}

impl CeremonyLimiter {
    /// Counts one request against the client's address.
    ///
    /// # Errors
    /// `Busy` if the rate limit is exceeded.
    pub fn charge(&self, client: Option<IpAddr>, now: Duration) -> Result<(), Error> {
        let mut buckets = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let bucket = &mut buckets[bucket_index(client)];
        bucket.refill(now);
        if bucket.used >= STEPS_MAX {
            return Err(Error::new(
                ErrorCode::Busy,
                "too many attempts from this address; wait a minute, or send a token",
            ));
        }
        bucket.used += 1;
        Ok(())
    }
}

impl Bucket {
    fn refill(&mut self, now: Duration) {
        let steps = now.saturating_sub(self.at).as_secs() / REFILL.as_secs();
        let steps = u32::try_from(steps).unwrap_or(u32::MAX);
        if steps >= self.used {
            *self = Self { used: 0, at: now };
        } else {
            self.used -= steps;
            self.at += REFILL * steps;
        }
    }
}

/// FNV-1a (draft-eastlake-fnv). The hash only distributes addresses, so it needs no key.
fn bucket_index(client: Option<IpAddr>) -> usize {
    let octets = match client.map(|client| client.to_canonical()) {
        None => Vec::new(),
        Some(IpAddr::V4(address)) => address.octets().to_vec(),
        // An IPv6 client controls its whole /64.
        Some(IpAddr::V6(address)) => address.octets()[..8].to_vec(),
    };
    let hash = octets.iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, octet| {
        (hash ^ u64::from(*octet)).wrapping_mul(0x0100_0000_01b3)
    });
    usize::try_from(hash % BUCKETS as u64).expect("a bucket's number is small")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn an_address_gets_a_burst_and_then_one_step_per_second() {
        let budget = CeremonyLimiter::default();
        let (one, other) = (Some([10, 0, 0, 1].into()), Some([10, 0, 0, 2].into()));
        for _ in 0..STEPS_MAX {
            budget.charge(one, at(5)).unwrap();
        }
        assert_eq!(budget.charge(one, at(5)).unwrap_err().code, ErrorCode::Busy);
        budget.charge(other, at(5)).unwrap();
        for _ in 0..3 {
            budget.charge(one, at(8)).unwrap();
        }
        assert!(budget.charge(one, at(8)).is_err());
        for _ in 0..STEPS_MAX {
            budget.charge(one, at(500)).unwrap();
        }
        assert!(budget.charge(one, at(500)).is_err());
    }

    #[test]
    fn an_ipv6_network_shares_a_bucket() {
        let of = |text: &str| bucket_index(Some(text.parse().unwrap()));
        assert_eq!(of("2001:db8::1"), of("2001:db8::ffff"));
        assert_eq!(of("::ffff:10.0.0.1"), of("10.0.0.1"));
        assert_ne!(of("10.0.0.1"), of("10.0.0.2"));
    }
}
