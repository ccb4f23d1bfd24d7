//! Who wastes connections waits for the next.
//!
//! A connection that breaks the protocol is cut at once, so a flood of them is one of TLS handshakes, which
//! anybody may ask for. An address that keeps wasting connections takes turns for its handshakes. It may stand
//! for many callers, so nobody is refused or waits for long: that would let one of them lock out the others. The
//! table is fixed and its hash is keyed: an attacker allocates nothing, and cannot choose whose place it shares.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// What each address has wasted lately. Times are those of a monotonic clock.
pub(super) struct Strikes {
    key: RandomState,
    places: Vec<Mutex<Place>>,
}

#[derive(Default)]
struct Place {
    /// When all of its strikes are forgotten.
    forgiven_at: Duration,
    next_turn: Duration,
}

impl Strikes {
    pub(super) fn new() -> Self {
        Self { key: RandomState::new(), places: (0..PLACES).map(|_| Mutex::default()).collect() }
    }

    /// A connection of this address came to nothing.
    pub(super) fn add(&self, address: IpAddr, now: Duration) {
        let mut place = self.place(address);
        place.forgiven_at = (place.forgiven_at.max(now) + STRIKE).min(now + STRIKE * STRIKES_MAX);
    }

    /// How long a new connection waits for its handshake.
    pub(super) fn wait(&self, address: IpAddr, now: Duration) -> Duration {
        let mut place = self.place(address);
        if place.forgiven_at <= now + STRIKE * STRIKES_FREE {
            return Duration::ZERO;
        }
        let wait = place.next_turn.saturating_sub(now).min(WAIT_MAX);
        place.next_turn = now + wait + TURN;
        wait
    }

    /// Whoever has one address of IPv6 has its whole /64.
    fn place(&self, address: IpAddr) -> MutexGuard<'_, Place> {
        let hash = match address.to_canonical() {
            IpAddr::V4(address) => self.key.hash_one(address),
            IpAddr::V6(address) => self.key.hash_one(address.to_bits() >> 64),
        };
        self.places[hash as usize % PLACES].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const PLACES: usize = 4096;
/// One is forgotten in this time.
const STRIKE: Duration = Duration::from_millis(50);
/// Connection pools never reach this many.
const STRIKES_FREE: u32 = 100;
const STRIKES_MAX: u32 = 120;
/// Shorter than a strike lasts, so that a flood that takes turns is not forgiven for it.
const TURN: Duration = Duration::from_millis(25);
const WAIT_MAX: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(7);

    fn after(count: u32, address: IpAddr) -> Strikes {
        let strikes = Strikes::new();
        (0..count).for_each(|_| strikes.add(address, NOW));
        strikes
    }

    fn takes_turns(strikes: &Strikes, address: IpAddr, now: Duration) -> bool {
        (0..2).any(|_| !strikes.wait(address, now).is_zero())
    }

    #[test]
    fn a_flood_takes_short_turns_until_a_second_after_its_end() {
        let address = IpAddr::from([192, 0, 2, 1]);
        assert!(!takes_turns(&after(STRIKES_FREE, address), address, NOW));
        let strikes = after(100_000, address);
        for number in 0..1000 {
            assert_eq!(strikes.wait(address, NOW), (TURN * number).min(WAIT_MAX));
        }
        assert!(!takes_turns(&strikes, address, NOW + Duration::from_secs(1)));
    }

    #[test]
    fn its_own_network_waits_with_it_and_hardly_any_other() {
        let address = |network, host| IpAddr::from([0x2001, 0xdb8, 0, network, 0, 0, 0, host]);
        let strikes = after(STRIKES_MAX, address(0, 1));
        assert!(takes_turns(&strikes, address(0, 2), NOW));
        let others = (1..100).filter(|network| takes_turns(&strikes, address(*network, 1), NOW));
        assert!(others.count() < 10);
    }
}
