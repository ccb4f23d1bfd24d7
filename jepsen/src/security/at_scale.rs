//! Six abuse scenarios at full scale. They take minutes, and need a release build and an idle
//! machine. Their short forms, which CI runs, are in `timing` and `floods`.

use std::ops::Range;
use std::time::Duration;

use anyhow::ensure;
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use tokio::net::TcpSocket;

use super::bystander::{Seen, at_rest, during};
use super::door::Session;
use super::floods::{self, HEAD, Readers, pour, trickle};
use super::{Cell, Door, Request, connections};
use crate::time;
use crate::workloads::Effort;

/// An abuse scenario.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AtScale {
    Logins,
    Joins,
    Bodies,
    Refusals,
    Decisions,
    Floods,
}

impl AtScale {
    pub(crate) const ALL: [Self; 6] =
        [Self::Logins, Self::Joins, Self::Bodies, Self::Refusals, Self::Decisions, Self::Floods];

    /// Its name on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Logins => "logins-at-scale",
            Self::Joins => "joins-at-scale",
            Self::Bodies => "bodies-at-scale",
            Self::Refusals => "refusals-at-scale",
            Self::Decisions => "decisions-at-scale",
            Self::Floods => "floods-at-scale",
        }
    }

    /// Another name that the command line accepts.
    pub(crate) fn alias(self) -> &'static str {
        match self {
            Self::Logins => "row-19",
            Self::Joins => "row-47",
            Self::Bodies => "row-48",
            Self::Refusals => "row-50",
            Self::Decisions => "row-51",
            Self::Floods => "row-56",
        }
    }

    /// With `--full`, each flood lasts a minute instead of ten seconds.
    pub(crate) async fn run(self, cell: &Cell, effort: Effort) -> anyhow::Result<Finding> {
        match self {
            Self::Logins => logins(cell).await,
            Self::Joins => joins(cell).await,
            Self::Bodies => bodies(cell).await,
            Self::Refusals => refusals(cell).await,
            Self::Decisions => decisions(cell).await,
            Self::Floods => flooded(cell, effort).await,
        }
    }
}

/// Whether the bounds were met, and the measurements with their bounds in parentheses.
type Finding = (bool, String);

/// Compares the login times of an existing and a missing user. The bound is p > 0.01, so a correct
/// node fails one run in 100.
async fn logins(cell: &Cell) -> anyhow::Result<Finding> {
    let mount = cell.userpass().await?;
    let off = json!({"user_lockout_config": {"lockout_disable": true}});
    cell.arrange(&format!("sys/auth/{mount}/tune"), &off).await?;
    cell.user(&mount, "anna", json!({"password": "right"})).await?;
    let mut session = cell.node.session().await?;
    let mut times = [Vec::new(), Vec::new()];
    // Each user goes first equally often.
    for who in [0, 1, 1, 0].into_iter().cycle().take(2 * LOGINS) {
        let target = &format!("/v1/auth/{mount}/login/{}", ["anna", "nemo"][who]);
        let body = br#"{"password":"wrong"}"#;
        let request = Request { method: "POST", target, token: "", headers: &[], body };
        let begun = time::now();
        session.ask(&request).await?.is(&[400], "a failed login")?;
        times[who].push(begun.elapsed());
    }
    let z = mann_whitney_z(&times[0], &times[1]).abs();
    let [known, missing] = times.map(|mut times| *times.select_nth_unstable(LOGINS / 2).1);
    let apart = 100.0 * known.abs_diff(missing).div_duration_f64(known);
    let figures = format!(
        "{LOGINS} logins each: medians {known:.2?} and {missing:.2?}, {apart:.2} % apart (5); \
         Mann-Whitney z {z:.2} ({Z_MAX} is p = 0.01)"
    );
    Ok((apart < 5.0 && z < Z_MAX, figures))
}

/// `z = (U - mn/2) / sqrt(mn(m + n + 1) / 12)` (Mann and Whitney, 1947). Ties are rare at
/// nanosecond resolution, so the variance is not corrected for them.
fn mann_whitney_z<T: Ord>(one: &[T], other: &[T]) -> f64 {
    let signs = one.iter().flat_map(|a| other.iter().map(move |b| f64::from(a.cmp(b) as i8)));
    let (m, n) = (one.len() as f64, other.len() as f64);
    signs.sum::<f64>() / 2.0 / (m * n * (m + n + 1.0) / 12.0).sqrt()
}

/// Sends unauthenticated joins. The API issues no join challenges, so none may be admitted.
async fn joins(cell: &Cell) -> anyhow::Result<Finding> {
    let members = floods::members(cell).await?;
    let rest = at_rest(cell).await?.p99();
    let strangers = async {
        let mut session = cell.node.session().await?;
        for number in 0..JOINS {
            floods::join_as_stranger(&mut session, number).await?;
        }
        Ok(())
    };
    let ((), seen) = during(cell, strangers).await?;
    ensure!(members == floods::members(cell).await?, "the members changed");
    let (grown, slowed) = (seen.growth_kib(), seen.p99().div_duration_f64(rest));
    let figures = format!(
        "{JOINS} joins refused: +{grown} KiB (16 MiB); p99 {slowed:.2} times {rest:.2?} (2)"
    );
    Ok((grown < 16 << 10 && slowed < 2.0, figures))
}

/// Endless bodies that are sent in sequence get 413. Concurrent ones mostly find the memory budget
/// for bodies exhausted.
async fn bodies(cell: &Cell) -> anyhow::Result<Finding> {
    let door = &cell.node;
    let strangers = async {
        try_join_all((0..BODIES).map(|_| floods::announced(door))).await?;
        for _ in 0..BODIES {
            let status = floods::endless(door).await?;
            ensure!(status == 413, "an endless body got status {status}");
        }
        try_join_all((0..BODIES).map(|_| floods::endless(door))).await
    };
    let grown = during(cell, strangers).await?.1.growth_kib();
    let figures = format!(
        "{BODIES} bodies of 33 MiB and {BODIES} endless ones got 413, {BODIES} concurrent ones \
         refused: +{grown} KiB at the peak (64 MiB)"
    );
    Ok((grown < 64 << 10, figures))
}

/// Measures the CPU time of a rate-limited request.
///
/// An unread body ends its connection, so each request has its own, opened before the measurement.
/// The time includes closing them and the one request a second that the quota admits. It excludes
/// the node's idle usage.
async fn refusals(cell: &Cell) -> anyhow::Result<Finding> {
    let mount = cell.kv().await?;
    let quota = json!({"rate": 1, "interval": "1s", "path": format!("{mount}/")});
    cell.arrange("sys/quotas/rate-limit/flood", &quota).await?;
    let body = json!({"data": {"text": "x".repeat(1 << 20)}}).to_string();
    let (target, body) = (&format!("/v1/{mount}/data/x"), body.as_bytes());
    let request = Request { method: "POST", target, token: "", headers: &[], body };
    let (mut cpu, mut refused, begun) = (Duration::ZERO, 0, time::now());
    for _ in 0..REFUSAL_ROUNDS {
        let sessions = open_sessions(&cell.node).await?;
        let ((), idle, rest) = cpu_until_closed(&cell.node, async { Ok(()) }).await?;
        let ask = async |mut session: Session| {
            let reply = session.ask(&request).await?.is(&[403, 429], "1 MiB without a token")?;
            session.reset().map(|()| reply.status)
        };
        let flood = stream::iter(sessions).map(ask).buffer_unordered(CLIENTS).try_collect();
        let (statuses, used, span): (Vec<u16>, _, _) = cpu_until_closed(&cell.node, flood).await?;
        refused += statuses.iter().map(|status| u32::from(*status == 429)).sum::<u32>();
        // Subtract the idle usage, such as heartbeats.
        cpu += used.saturating_sub(idle.mul_f64(span.div_duration_f64(rest)));
    }
    let passed = REFUSAL_ROUNDS * OPEN_SESSIONS - refused;
    let seconds = begun.elapsed().as_secs();
    ensure!(u64::from(passed) <= seconds + 2, "{passed} passed the quota in {seconds} s");
    let each = cpu / refused;
    let figures = format!(
        "{refused} bodies of 1 MiB got 429, {passed} accepted: {each:.0?} of CPU each \
         ({REFUSAL_CPU_MAX:?})"
    );
    Ok((each < REFUSAL_CPU_MAX, figures))
}

/// Runs `work` and waits for the node to close the connections. Returns the result, the node's CPU
/// time and the elapsed time.
async fn cpu_until_closed<T>(
    door: &Door,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<(T, Duration, Duration)> {
    let (before, begun) = (door.cpu()?, time::now());
    let outcome = work.await?;
    time::pause(CLOSING).await;
    Ok((outcome, door.cpu()? - before, begun.elapsed()))
}

/// Sends a request on each connection, so that the node has finished its TLS handshake too.
async fn open_sessions(door: &Door) -> anyhow::Result<Vec<Session>> {
    let target = "/v1/sys/seal-status";
    let request = Request { method: "GET", target, token: "", headers: &[], body: b"" };
    let mut sessions = Vec::new();
    for _ in 0..OPEN_SESSIONS {
        let mut session = door.session().await?;
        session.ask(&request).await?.done(target)?;
        sessions.push(session);
    }
    Ok(sessions)
}

async fn decisions(cell: &Cell) -> anyhow::Result<Finding> {
    let readers = Readers::arrange(cell).await?;
    let client = async |numbers: Range<usize>| {
        let mut session = cell.node.session().await?;
        for number in numbers.step_by(CLIENTS) {
            readers.read(&mut session, number).await?;
        }
        anyhow::Ok(())
    };
    let all = |from, to| try_join_all((from..from + CLIENTS).map(|first| client(first..to)));
    all(0, WARM_UP).await?;
    let grown = during(cell, all(WARM_UP, WARM_UP + DECISIONS)).await?.1.growth_kib();
    Ok((grown < 10 << 10, format!("{DECISIONS} decisions: +{grown} KiB at the peak (10 MiB)")))
}

async fn flooded(cell: &Cell, effort: Effort) -> anyhow::Result<Finding> {
    let door = &cell.node;
    let ((met, floods), head, body) =
        tokio::try_join!(each_flood(cell, effort), trickle(door, HEAD), trickle(door, BODY))?;
    let cuts = format!("headers timed out after {head:.1} s (10), a body after {body:.1} s (30)");
    Ok((met && head < 10.0 + LATE_S && body < 30.0 + LATE_S, format!("{cuts}{floods}")))
}

async fn each_flood(cell: &Cell, effort: Effort) -> anyhow::Result<Finding> {
    let frames = floods::hostile_frames().map(|(name, frames)| (name, Some(frames)));
    let (mut met, mut figures) = (true, String::new());
    for (name, frames) in frames.into_iter().chain([("broken handshakes", None)]) {
        let Turns { rest, flood, span, connections } = in_turns(cell, frames, effort).await?;
        let (rest, grown) = (rest.p99(), flood.growth_kib());
        let slowed = flood.p99().div_duration_f64(rest);
        met &= slowed < 3.0 && grown < 64 << 10;
        figures += &format!(
            "\n   {name} for {span:.0?} over {connections} connections: p99 {slowed:.2} times \
             {rest:.2?} (3); +{grown} KiB (64 MiB)"
        );
    }
    Ok((met, figures))
}

/// The pooled samples of one flood, and of the idle periods between its slices.
struct Turns {
    rest: Seen,
    flood: Seen,
    /// The total duration of the flood.
    span: Duration,
    connections: usize,
}

/// Alternates between idle periods and flooding, so that other load affects both alike.
async fn in_turns(cell: &Cell, frames: Option<Vec<u8>>, effort: Effort) -> anyhow::Result<Turns> {
    let (whole, slices) = if effort.full { FLOOD } else { FLOOD_SHORT };
    let (mut rests, mut floods) = (Vec::new(), Vec::new());
    let (mut span, mut connections) = (Duration::ZERO, 0);
    for left in (1..=slices).rev() {
        time::pause(EBB).await;
        rests.push(at_rest(cell).await?);
        // A slice lasts until its last connection ends. Later slices make up for the overrun.
        let slice = whole.saturating_sub(span) / left;
        let (door, frames, begun) = (cell.node.clone(), frames.clone(), time::now());
        let flooding = time::apart(async move {
            let each = |_| flood(&door, frames.as_deref(), slice);
            try_join_all((0..FLOOD_CONNECTIONS * effort.scale).map(each)).await
        });
        let (counts, seen) = during(cell, flooding).await?;
        span += begun.elapsed();
        connections += counts.iter().sum::<usize>();
        floods.push(seen);
    }
    Ok(Turns { rest: Seen::pooled(rests), flood: Seen::pooled(floods), span, connections })
}

/// Sends `frames`, or else a broken TLS handshake, on successive connections. Returns their number.
async fn flood(door: &Door, frames: Option<&[u8]>, span: Duration) -> anyhow::Result<usize> {
    let [api, _] = connections::addresses(door)?;
    let frames = frames.map(|frames| [&floods::preface(), frames].concat());
    let (begun, mut count) = (time::now(), 0);
    // Connections end with a reset, because `TIME_WAIT` would exhaust the machine's ports.
    while begun.elapsed() < span {
        if let Some(frames) = &frames {
            let stream = door.http2().await?;
            stream.get_ref().0.set_zero_linger()?;
            pour(stream, frames, true).await?;
        } else {
            let socket = TcpSocket::new_v4()?;
            socket.set_zero_linger()?;
            pour(socket.connect(api).await?, BROKEN_HELLO, false).await?;
        }
        count += 1;
    }
    Ok(count)
}

const LOGINS: usize = 500;
/// The two-sided critical value of the normal distribution for p = 0.01.
const Z_MAX: f64 = 2.576;
const JOINS: usize = 10_000;
const BODIES: usize = 100;
const REFUSAL_ROUNDS: u32 = 20;
/// Per round. Enough to span many clock ticks, and below the default file descriptor limit.
const OPEN_SESSIONS: u32 = 500;
/// A node lingers on a refused connection for at most a second.
const CLOSING: Duration = Duration::from_millis(1100);
const REFUSAL_CPU_MAX: Duration = Duration::from_micros(200);
const DECISIONS: usize = 1_000_000;
/// Requests that fill buffers and caches before memory is measured.
const WARM_UP: usize = 10_000;
const CLIENTS: usize = 64;
/// The duration of a flood, and its number of slices. With their idle periods, seven floods take
/// just over ten minutes.
const FLOOD: (Duration, u32) = (Duration::from_secs(60), 6);
const FLOOD_SHORT: (Duration, u32) = (Duration::from_secs(10), 2);
/// Lets the node finish a flood's work before the idle measurement.
const EBB: Duration = Duration::from_millis(500);
/// Concurrent connections; enough to saturate the flooding thread's core.
const FLOOD_CONNECTIONS: u32 = 8;
/// A `ClientHello` of one byte, in two records.
const BROKEN_HELLO: &[u8] = b"\x16\x03\x01\x00\x02\x01\x00\x16\x03\x01\x00\x03\x00\x01\x00";
const BODY: &[u8] = b"PUT /v1/secret/data/x HTTP/1.1\r\nHost: node\r\nContent-Length: 9999\r\n\r\n";
/// How late a timeout may be observed.
const LATE_S: f64 = 0.5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shift_is_told_from_none() {
        // U = 0 of 25 pairs.
        assert!((mann_whitney_z(&[1, 2, 3, 4, 5], &[6, 7, 8, 9, 10]) + 2.611).abs() < 0.001);
        assert!(mann_whitney_z(&[1, 4, 5, 8], &[2, 3, 6, 7]).abs() < 0.001);
    }
}
