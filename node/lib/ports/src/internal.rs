//! The hold that follows a jump of the cluster time. Raft starts it and the core honors it, and this
//! is the one crate that both may import. These items are outside the compatibility promise.

/// A step of the cluster time that is longer than this starts a hold.
pub const JUMP_MS_MIN: u64 = 24 * 3_600_000;

/// How long a hold lasts. Steps of the cluster time do not count, so only a running cluster uses it up.
pub const GRACE_MS: u64 = 72 * 3_600_000;

/// Clocks agree if they differ by no more than this.
pub const CLOCK_SPREAD_MS_MAX: u64 = 5_000;

/// A past event cannot be dated this far ahead, unless a wrong clock dated it.
const FUTURE_MS_MIN: u64 = 300_000;

/// A period after a jump of the cluster time, in which nothing is erased because of its age.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockHold {
    /// The last cluster time before the jump.
    pub trusted_ms: u64,
    /// The first cluster time after the jump.
    pub jumped_ms: u64,
    /// The cluster time at which the grace period ends.
    pub ends_ms: u64,
}

impl ClockHold {
    /// The key of its row, which is flat, and not encrypted because a sealed leader must write it.
    pub const KEY: [&[u8]; 4] = [&[0; 16], &[0; 16], b"\0cluster", b"clock-hold"];

    /// A hold that begins when the cluster time moves from `trusted_ms` to `jumped_ms`.
    pub fn new(trusted_ms: u64, jumped_ms: u64) -> Self {
        Self { trusted_ms, jumped_ms, ends_ms: jumped_ms.saturating_add(GRACE_MS) }
    }

    /// The hold to store with a step of the cluster time; `None` if the stored one stays as it is.
    pub fn after_step(stored: Option<Self>, from_ms: u64, to_ms: u64) -> Option<Self> {
        let step_ms = to_ms.saturating_sub(from_ms);
        match stored.filter(|hold| hold.is_on(from_ms)) {
            _ if step_ms == 0 || from_ms == 0 => None,
            Some(hold) => Some(Self { ends_ms: hold.ends_ms.saturating_add(step_ms), ..hold }),
            None => (step_ms > JUMP_MS_MIN).then(|| Self::new(from_ms, to_ms)),
        }
    }

    /// Whether it applies at this time. One from a backup that a wrong clock dated never does.
    pub fn is_on(self, now_ms: u64) -> bool {
        (self.ends_ms.saturating_sub(GRACE_MS)..self.ends_ms).contains(&now_ms)
    }

    /// The row's value: three big-endian integers. Later versions may append to it.
    pub fn encode(self) -> Vec<u8> {
        [self.trusted_ms, self.jumped_ms, self.ends_ms].map(u64::to_be_bytes).concat()
    }

    /// Parses a row's value; `None` if it is too short.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let field = |at: usize| Some(u64::from_be_bytes(*bytes.get(8 * at..)?.first_chunk()?));
        Some(Self { trusted_ms: field(0)?, jumped_ms: field(1)?, ends_ms: field(2)? })
    }
}

/// Whether a clock that was ahead must have dated the past event at `time_ms`.
pub fn is_future(time_ms: u64, now_ms: u64) -> bool {
    time_ms > now_ms.saturating_add(FUTURE_MS_MIN)
}
