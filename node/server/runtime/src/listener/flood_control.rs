//! Delays the TLS handshakes of addresses that keep opening connections without a valid request.
//!
//! A connection that violates the protocol is closed at once, so a flood of them is a flood of
//! handshakes. Each such connection is a *strike* against its address, and an address with many
//! strikes has its handshakes spaced out. Many clients may share an address, so the delay is short
//! and nothing is refused: otherwise one client could lock out the others.
//!
//! The table has a fixed size and a keyed hash, so an attacker can neither allocate memory nor
//! choose whose bucket it shares.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The recent strikes of each address. Times are monotonic.
pub(super) struct FloodControl {
    key: RandomState,
    buckets: Vec<Mutex<Bucket>>,
}

#[derive(Default)]
struct Bucket {
    /// When all strikes will have expired.
    expires_at: Duration,
    next_handshake: Duration,
}

impl FloodControl {
    pub(super) fn new() -> Self {
        Self { key: RandomState::new(), buckets: (0..BUCKETS).map(|_| Mutex::default()).collect() }
    }

    /// Records a connection from this address that sent no request or violated the protocol.
    pub(super) fn add_strike(&self, address: IpAddr, now: Duration) {
        let mut bucket = self.bucket(address);
        bucket.expires_at =
            (bucket.expires_at.max(now) + STRIKE_LIFETIME).min(now + STRIKE_LIFETIME * STRIKES_MAX);
    }

    /// The delay before a new connection's handshake.
    pub(super) fn delay(&self, address: IpAddr, now: Duration) -> Duration {
        let mut bucket = self.bucket(address);
        if bucket.expires_at <= now + STRIKE_LIFETIME * STRIKES_FREE {
            return Duration::ZERO;
        }
        let delay = bucket.next_handshake.saturating_sub(now).min(DELAY_MAX);
        bucket.next_handshake = now + delay + SPACING;
        delay
    }

    /// IPv6 addresses are grouped by /64, because one host usually controls all of it.
    fn bucket(&self, address: IpAddr) -> MutexGuard<'_, Bucket> {
        let hash = match address.to_canonical() {
            IpAddr::V4(address) => self.key.hash_one(address),
            IpAddr::V6(address) => self.key.hash_one(address.to_bits() >> 64),
        };
        self.buckets[hash as usize % BUCKETS].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const BUCKETS: usize = 4096;
/// One strike expires in this time.
const STRIKE_LIFETIME: Duration = Duration::from_millis(50);
/// An address with at most this many strikes is not delayed. Connection pools stay below it.
const STRIKES_FREE: u32 = 100;
const STRIKES_MAX: u32 = 120;
/// The time between delayed handshakes. It is shorter than [`STRIKE_LIFETIME`], so a throttled
/// flood still gains strikes faster than they expire.
const SPACING: Duration = Duration::from_millis(25);
const DELAY_MAX: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(7);

    fn after(count: u32, address: IpAddr) -> FloodControl {
        let flood_control = FloodControl::new();
        (0..count).for_each(|_| flood_control.add_strike(address, NOW));
        flood_control
    }

    fn is_delayed(flood_control: &FloodControl, address: IpAddr, now: Duration) -> bool {
        (0..2).any(|_| !flood_control.delay(address, now).is_zero())
    }

    #[test]
    fn a_flood_is_delayed_briefly_until_a_second_after_it_ends() {
        let address = IpAddr::from([192, 0, 2, 1]);
        assert!(!is_delayed(&after(STRIKES_FREE, address), address, NOW));
        let flood_control = after(100_000, address);
        for number in 0..1000 {
            assert_eq!(flood_control.delay(address, NOW), (SPACING * number).min(DELAY_MAX));
        }
        assert!(!is_delayed(&flood_control, address, NOW + Duration::from_secs(1)));
    }

    #[test]
    fn a_flood_delays_its_own_ipv6_network_and_few_others() {
        let address = |network, host| IpAddr::from([0x2001, 0xdb8, 0, network, 0, 0, 0, host]);
        let flood_control = after(STRIKES_MAX, address(0, 1));
        assert!(is_delayed(&flood_control, address(0, 2), NOW));
        let others =
            (1..100).filter(|network| is_delayed(&flood_control, address(*network, 1), NOW));
        assert!(others.count() < 10);
    }
}
