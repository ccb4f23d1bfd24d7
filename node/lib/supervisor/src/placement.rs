//! Which of a namespace's children serves a client.
//!
//! A crash does not tell which client caused it: a server can also send to an idle session. So the
//! child's clients are split between two other children, again after each crash, until one crashes
//! alone. That client is quarantined, and the others return to the shared child.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::{CallError, Exit};

/// One of a namespace's children.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    Shared,
    /// Settings that are being verified.
    Trial,
    FirstSuspects,
    SecondSuspects,
    Quarantine,
    /// The [`DedicatedChild`](crate::dedicated::DedicatedChild) with this ID.
    Dedicated(u64),
}

/// A client that was open in a child when it crashed.
pub(crate) struct Suspect {
    pub(crate) name: String,
    pub(crate) client: u64,
    /// Whether it had a call in flight.
    pub(crate) is_busy: bool,
}

/// The clients of one namespace that are not in the shared child, by name.
#[derive(Default)]
pub(crate) struct Placement(BTreeMap<String, Record>);

struct Record {
    lane: Lane,
    /// The time of the last crash.
    since: Duration,
    culprit: Option<Culprit>,
}

struct Culprit {
    /// A new client of the same name has new settings, so it does not back off.
    client: u64,
    exit: Exit,
    crashes: u32,
    retry: Duration,
}

impl Placement {
    pub(crate) fn lane(&self, name: &str, client: u64, now: Duration) -> Result<Lane, CallError> {
        let record = self.0.get(name).filter(|record| record.is_current(now));
        match record.and_then(|record| record.culprit.as_ref()) {
            Some(culprit) if culprit.client == client && now < culprit.retry => {
                Err(CallError::BackingOff { exit: culprit.exit.clone(), wait: culprit.retry - now })
            }
            _ => Ok(record.map_or(Lane::Shared, |record| record.lane)),
        }
    }

    pub(crate) fn record_crash(&mut self, suspects: &[Suspect], exit: &Exit, now: Duration) {
        let Some(newest) = suspects.iter().max_by_key(|suspect| suspect.client) else { return };
        let names = |only_busy: bool| -> BTreeSet<&String> {
            let chosen = suspects.iter().filter(|suspect| suspect.is_busy || !only_busy);
            chosen.map(|suspect| &suspect.name).collect()
        };
        let (all, busy) = (names(false), names(true));
        // A quarantined client that crashes again says nothing about the other suspects.
        let is_known = |name: &&String| self.0.get(*name).is_some_and(|r| r.culprit.is_some());
        if !all.iter().all(is_known) {
            self.release_suspects();
        }
        if all.len() == 1 {
            return self.quarantine(newest, exit, now);
        }
        let is_split_by_calls = (1..all.len()).contains(&busy.len());
        for (index, name) in all.into_iter().enumerate() {
            let is_first = if is_split_by_calls { busy.contains(name) } else { index % 2 == 0 };
            let lane = if is_first { Lane::FirstSuspects } else { Lane::SecondSuspects };
            let culprit = self.0.remove(name).and_then(|record| record.culprit);
            self.0.insert(name.clone(), Record { lane, since: now, culprit });
        }
    }

    /// Drops expired records, and returns whether any remain.
    pub(crate) fn expire(&mut self, now: Duration) -> bool {
        self.0.retain(|_, record| record.is_current(now));
        !self.0.is_empty()
    }

    fn release_suspects(&mut self) {
        self.0.retain(|_, record| record.culprit.is_some());
        self.0.values_mut().for_each(|record| record.lane = Lane::Quarantine);
    }

    fn quarantine(&mut self, suspect: &Suspect, exit: &Exit, now: Duration) {
        let earlier = self.0.remove(&suspect.name).and_then(|record| record.culprit);
        let crashes = earlier.map_or(0, |culprit| culprit.crashes).saturating_add(1);
        let delay = back_off(crashes);
        let culprit =
            Culprit { client: suspect.client, exit: exit.clone(), crashes, retry: now + delay };
        let record = Record { lane: Lane::Quarantine, since: now, culprit: Some(culprit) };
        self.0.insert(suspect.name.clone(), record);
    }
}

impl Record {
    fn is_current(&self, now: Duration) -> bool {
        now < self.since + SEPARATION_TIME
    }
}

/// How long to wait before a restart after this many crashes in a row.
///
/// The first crash is retried at once, because the kernel or an operator may have caused it.
pub fn back_off(crashes: u32) -> Duration {
    Duration::from_secs((1 << crashes.clamp(1, 10)) - 2).min(BACK_OFF_MAX)
}

/// How long after its last crash a client returns to the shared child.
const SEPARATION_TIME: Duration = Duration::from_secs(3600);
const BACK_OFF_MAX: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    fn lane(placement: &Placement, client: u64, now: Duration) -> Result<Lane, CallError> {
        placement.lane(&client.to_string(), client, now)
    }

    /// Crashes the child of `culprit`, and returns how many of `clients` were in it.
    fn crash(placement: &mut Placement, culprit: u64, busy: &[u64], now: Duration) -> usize {
        let crashed = lane(placement, culprit, now);
        let open = (0..CLIENTS).filter(|client| lane(placement, *client, now) == crashed);
        let suspect = |client: u64| Suspect {
            name: client.to_string(),
            client,
            is_busy: busy.contains(&client),
        };
        let suspects: Vec<_> = open.map(suspect).collect();
        placement.record_crash(&suspects, &Exit::Stack, now);
        suspects.len()
    }

    #[test]
    fn the_culprit_is_found_whichever_clients_were_busy() {
        let (all, now): (Vec<u64>, _) = ((0..CLIENTS).collect(), Duration::ZERO);
        for (busy, sizes) in [
            (&[5][..], &[16, 1][..]),
            (&all[..], &[16, 8, 4, 2, 1][..]),
            (&[][..], &[16, 8, 4, 2, 1][..]),
            (&[6][..], &[16, 15, 7, 3, 2, 1][..]),
        ] {
            let mut placement = Placement::default();
            for size in sizes {
                assert_eq!(crash(&mut placement, 5, busy, now), *size, "{busy:?}");
            }
            for client in 0..CLIENTS {
                let expected = if client == 5 { Lane::Quarantine } else { Lane::Shared };
                assert_eq!(lane(&placement, client, now), Ok(expected));
            }
        }
    }

    #[test]
    fn a_culprit_backs_off_until_its_settings_change_and_is_released_later() {
        let (mut placement, mut now) = (Placement::default(), Duration::ZERO);
        crash(&mut placement, 5, &[5], now);
        crash(&mut placement, 5, &[5], now);
        for seconds in [2, 6, 14, 30, 60, 60] {
            assert_eq!(crash(&mut placement, 5, &[5], now), 1);
            let wait = Duration::from_secs(seconds);
            let backing_off = CallError::BackingOff { exit: Exit::Stack, wait };
            assert_eq!(lane(&placement, 5, now), Err(backing_off));
            assert_eq!(placement.lane("5", 99, now), Ok(Lane::Quarantine));
            now += wait;
        }
        assert_eq!(lane(&placement, 5, now + SEPARATION_TIME), Ok(Lane::Shared));
        assert!(!placement.expire(now + SEPARATION_TIME));
    }

    const CLIENTS: u64 = 16;
}
