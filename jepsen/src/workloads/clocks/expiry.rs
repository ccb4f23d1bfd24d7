//! Checks that tokens and leases expire at their TTL on every node.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::ensure;
use futures::future::try_join_all;
use serde_json::json;

use crate::security::Door;
use crate::time;

/// A token or a lease, and when it was issued.
pub(super) struct Life {
    what: What,
    /// It was issued between `sent` and `received`.
    asked: Instant,
    told: Instant,
}

enum What {
    Token(String),
    Lease(String),
}

impl Life {
    /// Issues a token and a lease through every node, and retries failed requests.
    pub(super) async fn begin_some(doors: &[Door], root: &str) -> anyhow::Result<Vec<Self>> {
        let mut lives = Vec::new();
        for door in doors {
            for lends in [false, true] {
                let begin = async {
                    loop {
                        let asked = time::now();
                        if let Ok(what) = What::make(door, root, lends).await {
                            return Self { what, asked, told: time::now() };
                        }
                        time::pause(POLL).await;
                    }
                };
                lives.push(time::within(BEGIN_MAX, "a token or a lease", begin).await?);
            }
        }
        Ok(lives)
    }

    /// Checks a lookup that ran from `sent` to `received`. Returns its certain deviation from the
    /// TTL.
    fn judge(&self, alive: bool, asked: Instant, told: Instant) -> anyhow::Result<Duration> {
        let (what, off) = match alive {
            true => ("expired later", asked.saturating_duration_since(self.told + TTL)),
            false => ("expired earlier", (self.asked + TTL).saturating_duration_since(told)),
        };
        // Even without thresholds, an expiry at the clock jump must fail.
        let off_max = if time::has_thresholds() { OFF_MAX } else { TTL / 2 };
        ensure!(off < off_max, "{} {what} than its TTL, by {} ms", self.what, off.as_millis());
        Ok(off)
    }
}

impl What {
    async fn make(door: &Door, root: &str, lends: bool) -> anyhow::Result<Self> {
        let root = door.caller(root);
        if lends {
            let lent = root.get(&format!("lend/for/{}", TTL.as_secs())).await?.done("a lease")?;
            return Ok(Self::Lease(lent.text("/lease_id")?));
        }
        let body = json!({"policies": ["default"], "ttl": TTL.as_secs()});
        let made = root.post("auth/token/create", &body).await?.done("a token")?;
        Ok(Self::Token(made.text("/auth/client_token")?))
    }

    /// Whether a node considers it valid; `None` if the lookup is inconclusive.
    async fn is_alive(&self, door: &Door, root: &str) -> Option<bool> {
        let (reply, dead) = match self {
            Self::Token(token) => (door.caller(token).get("auth/token/lookup-self").await, 403),
            Self::Lease(id) => {
                let body = json!({ "lease_id": id });
                (door.caller(root).post("sys/leases/lookup", &body).await, 400)
            }
        };
        match reply.ok()?.status {
            200 => Some(true),
            status => (status == dead).then_some(false),
        }
    }
}

impl fmt::Display for What {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Token(_) => "a token",
            Self::Lease(_) => "a lease",
        })
    }
}

/// Totals of the lookups.
#[derive(Debug, Default)]
pub(super) struct Seen {
    lives: usize,
    alive: usize,
    dead: usize,
    /// The largest deviation from the TTL.
    off: Duration,
}

impl Seen {
    pub(super) fn add(&mut self, more: &Self) {
        self.lives += more.lives;
        self.alive += more.alive;
        self.dead += more.dead;
        self.off = self.off.max(more.off);
    }
}

impl fmt::Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { lives, alive, dead, off } = self;
        let off = off.as_millis();
        write!(
            f,
            "{lives} tokens and leases, seen valid {alive} times and expired {dead} times on three \
             nodes, never more than {off} ms from their TTL"
        )
    }
}

/// Looks up every credential at every node until all have expired.
pub(super) async fn watch(doors: &[Door], root: &str, lives: &[Life]) -> anyhow::Result<Seen> {
    let each = doors.iter().map(|door| async move {
        let watching = Box::pin(watch_at(door, root, lives));
        time::within(WATCH_MAX, "the last expiry", watching).await?
    });
    let mut all = Seen { lives: lives.len(), ..Seen::default() };
    for seen in try_join_all(each).await? {
        all.add(&seen);
    }
    ensure!(all.alive >= lives.len(), "none was seen valid: invalid run");
    Ok(all)
}

async fn watch_at(door: &Door, root: &str, lives: &[Life]) -> anyhow::Result<Seen> {
    let mut seen = Seen::default();
    let mut left: Vec<&Life> = lives.iter().collect();
    while !left.is_empty() {
        let mut still = Vec::new();
        for life in left {
            let asked = time::now();
            let alive =
                time::within(ANSWER_MAX, "a response", life.what.is_alive(door, root)).await;
            if let Ok(Some(alive)) = alive {
                seen.off = seen.off.max(life.judge(alive, asked, time::now())?);
                seen.alive += usize::from(alive);
                seen.dead += usize::from(!alive);
            }
            // Lookups continue until one that was sent after the latest allowed expiry fails.
            let is_over = matches!(alive, Ok(Some(false))) && asked > life.told + TTL + OFF_MAX;
            still.extend((!is_over).then_some(life));
        }
        left = still;
        time::pause(POLL).await;
    }
    Ok(seen)
}

const TTL: Duration = Duration::from_secs(10);
const OFF_MAX: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(250);
const ANSWER_MAX: Duration = Duration::from_secs(2);
const BEGIN_MAX: Duration = Duration::from_secs(30);
const WATCH_MAX: Duration = Duration::from_secs(90);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_certain_counts_against_a_node() {
        let asked = time::now();
        let told = asked + Duration::from_millis(500);
        let life = Life { what: What::Token(String::new()), asked, told };
        let at = |ms: u64| asked + Duration::from_millis(ms);
        assert!(life.judge(true, at(11_400), at(20_000)).is_ok(), "it may have begun late");
        assert!(life.judge(true, at(11_600), at(11_700)).is_err());
        assert!(life.judge(false, at(0), at(9_100)).is_ok());
        assert!(life.judge(false, at(0), at(8_900)).is_err());
    }
}
