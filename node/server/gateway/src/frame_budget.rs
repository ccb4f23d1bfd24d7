//! A budget for the frames of HTTP/2 that come to nothing: pings, settings, window updates, streams that are
//! reset, data without bytes (RFC 9113, §10.5).
//!
//! No quota sees them, and a few bytes of each cost the node a turn through the protocol. So every frame costs,
//! but for a good piece of a body. A connection earns by time, by requests that were answered and by what it is
//! sent. One that overdraws is not read until it has paid.
//! It is never cut for it, so that a client with odd habits is only late, and nobody else is.

use std::time::Duration;

/// Follows the frames that one peer sends, from the first byte of its preface.
pub(crate) struct Chatter {
    /// Bytes before the next frame's header.
    ahead: usize,
    /// As much of that header as was seen.
    header: Vec<u8>,
    /// A frame costs [`FRAME_COST`] of it.
    credit: Duration,
    /// Time up to here has been credited, or is owed.
    credited_until: Duration,
}

impl Chatter {
    pub(crate) fn new(now: Duration) -> Self {
        Self { ahead: PREFACE_BYTES, header: Vec::new(), credit: CREDIT_FIRST, credited_until: now }
    }

    /// Takes note of bytes of the peer. Where it has overdrawn: how long it is not read.
    pub(crate) fn heard(&mut self, mut bytes: &[u8], now: Duration) -> Option<Duration> {
        self.earn(now.saturating_sub(self.credited_until));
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

    /// Takes note of requests that were answered.
    pub(crate) fn answered(&mut self, requests: u32) {
        self.earn(FRAME_COST * FRAMES_PER_REQUEST * requests);
    }

    /// Takes note of bytes for the peer, which it answers with window updates.
    pub(crate) fn sent(&mut self, bytes: usize) {
        self.earn(FRAME_COST * u32::try_from(bytes).unwrap_or(u32::MAX) / SENT_BYTES_PER_FRAME);
    }

    fn earn(&mut self, credit: Duration) {
        self.credit = (self.credit + credit).min(CREDIT_MAX);
    }

    /// Goes through `bytes` until a header is whole.
    fn next_header(&mut self, bytes: &mut &[u8]) -> Option<Header> {
        let mut take = |most: usize| bytes.split_off(..most.min(bytes.len()));
        self.ahead -= take(self.ahead)?.len();
        self.header.extend_from_slice(take(HEADER_BYTES - self.header.len())?);
        let [high, middle, low, kind, ..] = *self.header.first_chunk::<HEADER_BYTES>()?;
        self.header.clear();
        self.ahead = u32::from_be_bytes([0, high, middle, low]) as usize;
        Some(Header { length: self.ahead, kind })
    }
}

/// RFC 9113, §4.1.
struct Header {
    length: usize,
    kind: u8,
}

const PREFACE_BYTES: usize = 24;
const HEADER_BYTES: usize = 9;
const DATA: u8 = 0;
/// With the byte that says its length.
const PADDING_BYTES_MAX: usize = 256;

/// So a connection that does nothing else has a thousand frames a second.
const FRAME_COST: Duration = Duration::from_millis(1);
/// For as many calls as may be open at once, of three frames each.
const CREDIT_FIRST: Duration = Duration::from_millis(800);
const CREDIT_MAX: Duration = Duration::from_secs(2);
/// Clients of gRPC also send a ping and window updates for an answer, and some a reset behind it.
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

    fn behind_preface() -> Chatter {
        let mut chatter = Chatter::new(NOW);
        assert_eq!(chatter.heard(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", NOW), None);
        chatter
    }

    #[test]
    fn a_flood_is_paid_for_however_it_is_cut() {
        let flood = [frame(PING, 8), frame(DATA, 0), frame(HEADERS, 9), frame(RESET, 4)]
            .concat()
            .repeat(250);
        for piece in [1, 7, 9, 17, 4096, flood.len()] {
            let (mut chatter, mut now) = (behind_preface(), NOW);
            for bytes in flood.chunks(piece) {
                now += chatter.heard(bytes, now).unwrap_or_default();
            }
            assert_eq!(now, FRAME_COST * 1000 - CREDIT_FIRST, "in pieces of {piece}");
        }
    }

    #[test]
    fn calls_and_downloads_at_any_pace_are_never_held() {
        let mut chatter = behind_preface();
        let call = [frame(HEADERS, 40), frame(DATA, 90), frame(DATA, 0)].concat();
        let thanks = [frame(WINDOW_UPDATE, 4).repeat(2), frame(PING, 8)].concat();
        for _ in 0..100 {
            assert_eq!(chatter.heard(&call.repeat(256), NOW), None);
            chatter.answered(256);
            assert_eq!(chatter.heard(&thanks.repeat(256), NOW), None);
        }
        for _ in 0..10_000 {
            chatter.sent(4096);
            assert_eq!(chatter.heard(&thanks, NOW), None);
        }
    }

    #[test]
    fn a_long_silence_buys_no_long_flood() {
        let pause = behind_preface().heard(&frame(PING, 8).repeat(5000), CREDIT_MAX * 1000);
        assert_eq!(pause, Some(FRAME_COST * 5000 - CREDIT_MAX));
    }
}
