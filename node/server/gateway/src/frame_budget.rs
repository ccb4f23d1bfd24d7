//! Rate limits HTTP/2 frames that do no useful work: pings, settings, window updates, reset streams
//! and empty data frames (RFC 9113, §10.5).
//!
//! Rate limit quotas do not see these frames, but each costs CPU time. Every frame is therefore
//! charged, except for data frames that are too long to be mere padding. A connection earns credit
//! over time, for each response and for the bytes sent to it.
//!
//! A connection in debt is not read until the debt is repaid. It is never closed, so an unusual
//! client is only delayed, and other clients are not affected.

use std::time::Duration;

/// A token bucket for one connection. It parses frame headers, starting at the client's preface.
pub(crate) struct FrameBudget {
    /// The bytes to skip before the next frame header.
    skip_bytes: usize,
    /// The part of that header received so far.
    header: Vec<u8>,
    /// Each frame costs [`FRAME_COST`].
    credit: Duration,
    /// Time before this point has already been credited, or goes toward a debt.
    credited_until: Duration,
}

impl FrameBudget {
    pub(crate) fn new(now: Duration) -> Self {
        Self {
            skip_bytes: PREFACE_BYTES,
            header: Vec::new(),
            credit: CREDIT_INITIAL,
            credited_until: now,
        }
    }

    /// Charges for the frames in received bytes. Returns how long to pause reading, if in debt.
    pub(crate) fn charge(&mut self, mut bytes: &[u8], now: Duration) -> Option<Duration> {
        self.add_credit(now.saturating_sub(self.credited_until));
        let mut cost = Duration::ZERO;
        while let Some(Header { length, kind }) = self.next_header(&mut bytes) {
            if kind != DATA || length <= PADDING_BYTES_MAX {
                cost += FRAME_COST;
            }
        }
        let debt = cost.saturating_sub(self.credit);
        self.credit = self.credit.saturating_sub(cost);
        self.credited_until = now + debt;
        (!debt.is_zero()).then_some(debt)
    }

    /// Adds credit for completed requests.
    pub(crate) fn credit_responses(&mut self, requests: u32) {
        self.add_credit(FRAME_COST * FRAMES_PER_REQUEST * requests);
    }

    /// Adds credit for sent bytes, which the client acknowledges with window updates.
    pub(crate) fn credit_sent(&mut self, bytes: usize) {
        self.add_credit(
            FRAME_COST * u32::try_from(bytes).unwrap_or(u32::MAX) / SENT_BYTES_PER_FRAME,
        );
    }

    fn add_credit(&mut self, credit: Duration) {
        self.credit = (self.credit + credit).min(CREDIT_MAX);
    }

    /// Consumes `bytes` up to the end of the next frame header.
    fn next_header(&mut self, bytes: &mut &[u8]) -> Option<Header> {
        let mut take = |most: usize| bytes.split_off(..most.min(bytes.len()));
        self.skip_bytes -= take(self.skip_bytes)?.len();
        self.header.extend_from_slice(take(HEADER_BYTES - self.header.len())?);
        let [high, middle, low, kind, ..] = *self.header.first_chunk::<HEADER_BYTES>()?;
        self.header.clear();
        self.skip_bytes = u32::from_be_bytes([0, high, middle, low]) as usize;
        Some(Header { length: self.skip_bytes, kind })
    }
}

/// A frame header (RFC 9113, §4.1).
struct Header {
    length: usize,
    kind: u8,
}

const PREFACE_BYTES: usize = 24;
const HEADER_BYTES: usize = 9;
const DATA: u8 = 0;
/// The most padding in a frame, including its length byte.
const PADDING_BYTES_MAX: usize = 256;

/// A connection that earns no other credit can send 1,000 frames per second.
const FRAME_COST: Duration = Duration::from_millis(1);
/// Enough for the maximum number of concurrent streams, with three frames each.
const CREDIT_INITIAL: Duration = Duration::from_millis(800);
const CREDIT_MAX: Duration = Duration::from_secs(2);
/// gRPC clients also send a ping and window updates for each response, and some send a reset.
const FRAMES_PER_REQUEST: u32 = 8;
const SENT_BYTES_PER_FRAME: u32 = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const PING: u8 = 6;
    const WINDOW_UPDATE: u8 = 8;
    const NOW: Duration = Duration::ZERO;

    fn frame(kind: u8, length: u8) -> Vec<u8> {
        [vec![0, 0, length, kind, 0, 0, 0, 0, 1], vec![0; length.into()]].concat()
    }

    fn after_preface() -> FrameBudget {
        let mut budget = FrameBudget::new(NOW);
        assert_eq!(budget.charge(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", NOW), None);
        budget
    }

    #[test]
    fn a_flood_costs_the_same_for_any_read_size() {
        let flood = [frame(PING, 8), frame(DATA, 0), frame(HEADERS, 9), frame(RESET, 4)]
            .concat()
            .repeat(250);
        for piece in [1, 7, 9, 17, 4096, flood.len()] {
            let (mut budget, mut now) = (after_preface(), NOW);
            for bytes in flood.chunks(piece) {
                now += budget.charge(bytes, now).unwrap_or_default();
            }
            assert_eq!(now, FRAME_COST * 1000 - CREDIT_INITIAL, "in pieces of {piece}");
        }
    }

    #[test]
    fn calls_and_downloads_are_never_throttled() {
        let mut budget = after_preface();
        let call = [frame(HEADERS, 40), frame(DATA, 90), frame(DATA, 0)].concat();
        let acks = [frame(WINDOW_UPDATE, 4).repeat(2), frame(PING, 8)].concat();
        for _ in 0..100 {
            assert_eq!(budget.charge(&call.repeat(256), NOW), None);
            budget.credit_responses(256);
            assert_eq!(budget.charge(&acks.repeat(256), NOW), None);
        }
        for _ in 0..10_000 {
            budget.credit_sent(4096);
            assert_eq!(budget.charge(&acks, NOW), None);
        }
    }

    #[test]
    fn idle_credit_is_capped() {
        let pause = after_preface().charge(&frame(PING, 8).repeat(5000), CREDIT_MAX * 1000);
        assert_eq!(pause, Some(FRAME_COST * 5000 - CREDIT_MAX));
    }
}
