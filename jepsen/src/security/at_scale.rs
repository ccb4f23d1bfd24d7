//! Six abuse scenarios at full scale. They take minutes, and need a release build and an idle
//! machine. Their short forms, which CI runs, are in `timing` and `floods`.

use std::ops::Range;
use std::time::Duration;

use anyhow::ensure;
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use tokio::net::TcpSocket;

use super::TestCase;
use super::bystander::{Samples, during, idle};
use super::floods::{self, PARTIAL_HEAD, Readers, send_slowly, send_until_closed};
use crate::http::{NodeClient, Request, Session};
use crate::response::ResponseExt;
use crate::workloads::Effort;
use crate::{task, time};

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
    pub(crate) async fn run(self, case: &TestCase, effort: Effort) -> anyhow::Result<Finding> {
        match self {
            Self::Logins => logins(case).await,
            Self::Joins => joins(case).await,
            Self::Bodies => bodies(case).await,
            Self::Refusals => refusals(case).await,
            Self::Decisions => decisions(case).await,
            Self::Floods => flooded(case, effort).await,
        }
    }
}

/// Whether the bounds were met, and the measurements with their bounds in parentheses.
type Finding = (bool, String);

/// Compares the login times of an existing and a missing user. The bound is p > 0.01, so a correct
/// node fails one run in 100.
async fn logins(case: &TestCase) -> anyhow::Result<Finding> {
    let mount = case.userpass().await?;
    case.disable_lockout(&mount).await?;
    case.user(&mount, "anna", json!({"password": "right"})).await?;
    let mut session = case.node.session().await?;
    let mut times = [Vec::new(), Vec::new()];
    // Each user goes first equally often.
    for user in [0, 1, 1, 0].into_iter().cycle().take(2 * LOGINS) {
        let target = &format!("/v1/auth/{mount}/login/{}", ["anna", "nemo"][user]);
        let body = br#"{"password":"wrong"}"#;
        let request = Request::post(target, "", body);
        let start = time::now();
        session.send(&request).await?.check(&[400], "a failed login")?;
        times[user].push(start.elapsed());
    }
    let z = mann_whitney_z(&times[0], &times[1]).abs();
    let [known, missing] = times.map(|mut times| *times.select_nth_unstable(LOGINS / 2).1);
    let difference_percent = 100.0 * known.abs_diff(missing).div_duration_f64(known);
    let summary = format!(
        "{LOGINS} logins each: medians {known:.2?} and {missing:.2?}, {difference_percent:.2} % apart (5); \
         Mann-Whitney z {z:.2} ({Z_MAX} is p = 0.01)"
    );
    Ok((difference_percent < 5.0 && z < Z_MAX, summary))
}

/// `z = (U - mn/2) / sqrt(mn(m + n + 1) / 12)` (Mann and Whitney, 1947). Ties are rare at
/// nanosecond resolution, so the variance is not corrected for them.
fn mann_whitney_z<T: Ord>(one: &[T], other: &[T]) -> f64 {
    let signs = one.iter().flat_map(|a| other.iter().map(move |b| f64::from(a.cmp(b) as i8)));
    let (m, n) = (one.len() as f64, other.len() as f64);
    signs.sum::<f64>() / 2.0 / (m * n * (m + n + 1.0) / 12.0).sqrt()
}

/// Sends unauthenticated joins. The API issues no join challenges, so none may be admitted.
async fn joins(case: &TestCase) -> anyhow::Result<Finding> {
    let members = floods::members(case).await?;
    let baseline = idle(case).await?.p99();
    let attack = async {
        let mut session = case.node.session().await?;
        for number in 0..JOINS {
            floods::join_anonymously(&mut session, number).await?;
        }
        Ok(())
    };
    let ((), samples) = during(case, attack).await?;
    ensure!(members == floods::members(case).await?, "the members changed");
    let (growth_kib, slowdown) = (samples.growth_kib(), samples.p99().div_duration_f64(baseline));
    let summary = format!(
        "{JOINS} joins refused: +{growth_kib} KiB (16 MiB); p99 {slowdown:.2} times {baseline:.2?} (2)"
    );
    Ok((growth_kib < 16 << 10 && slowdown < 2.0, summary))
}

/// Endless bodies that are sent in sequence get 413. Concurrent ones mostly find the memory budget
/// for bodies exhausted.
async fn bodies(case: &TestCase) -> anyhow::Result<Finding> {
    let node = &case.node;
    let attack = async {
        try_join_all((0..BODIES).map(|_| floods::oversized_body(node))).await?;
        for _ in 0..BODIES {
            let status = floods::endless_body(node).await?;
            ensure!(status == 413, "an endless body got status {status}");
        }
        try_join_all((0..BODIES).map(|_| floods::endless_body(node))).await
    };
    let growth_kib = during(case, attack).await?.1.growth_kib();
    let summary = format!(
        "{BODIES} bodies of 33 MiB and {BODIES} endless ones got 413, {BODIES} concurrent ones \
         refused: +{growth_kib} KiB at the peak (64 MiB)"
    );
    Ok((growth_kib < 64 << 10, summary))
}

/// Measures the CPU time of a rate-limited request.
///
/// An unread body ends its connection, so each request has its own, opened before the measurement.
/// The time includes closing them and the one request a second that the quota admits. It excludes
/// the node's idle usage.
async fn refusals(case: &TestCase) -> anyhow::Result<Finding> {
    let mount = case.kv().await?;
    let quota = json!({"rate": 1, "interval": "1s", "path": format!("{mount}/")});
    case.set_up("sys/quotas/rate-limit/flood", &quota).await?;
    let body = json!({"data": {"text": "x".repeat(1 << 20)}}).to_string();
    let (target, body) = (&format!("/v1/{mount}/data/x"), body.as_bytes());
    let request = Request::post(target, "", body);
    let (mut cpu, mut refused, start) = (Duration::ZERO, 0, time::now());
    for _ in 0..REFUSAL_ROUNDS {
        let sessions = open_sessions(&case.node).await?;
        let ((), idle_cpu, baseline) = cpu_until_closed(&case.node, async { Ok(()) }).await?;
        let send = async |mut session: Session| {
            let response =
                session.send(&request).await?.check(&[403, 429], "1 MiB without a token")?;
            session.reset().map(|()| response.status)
        };
        let flood = stream::iter(sessions).map(send).buffer_unordered(CLIENTS).try_collect();
        let (statuses, used, span): (Vec<u16>, _, _) = cpu_until_closed(&case.node, flood).await?;
        refused += statuses.iter().map(|status| u32::from(*status == 429)).sum::<u32>();
        // Subtract the idle usage, such as heartbeats.
        cpu += used.saturating_sub(idle_cpu.mul_f64(span.div_duration_f64(baseline)));
    }
    let passed = REFUSAL_ROUNDS * OPEN_SESSIONS - refused;
    let seconds = start.elapsed().as_secs();
    ensure!(u64::from(passed) <= seconds + 2, "{passed} passed the quota in {seconds} s");
    let each = cpu / refused;
    let summary = format!(
        "{refused} bodies of 1 MiB got 429, {passed} accepted: {each:.0?} of CPU each \
         ({REFUSAL_CPU_MAX:?})"
    );
    Ok((each < REFUSAL_CPU_MAX, summary))
}

/// Runs `work` and waits for the node to close the connections. Returns the result, the node's CPU
/// time and the elapsed time.
async fn cpu_until_closed<T>(
    node: &NodeClient,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<(T, Duration, Duration)> {
    let (before, start) = (node.cpu()?, time::now());
    let outcome = work.await?;
    time::sleep(CLOSING).await;
    Ok((outcome, node.cpu()? - before, start.elapsed()))
}

/// Sends a request on each connection, so that the node has finished its TLS handshake too.
async fn open_sessions(node: &NodeClient) -> anyhow::Result<Vec<Session>> {
    let request = Request::get("/v1/sys/seal-status", "");
    let mut sessions = Vec::new();
    for _ in 0..OPEN_SESSIONS {
        let mut session = node.session().await?;
        session.send(&request).await?.check_ok("the seal status")?;
        sessions.push(session);
    }
    Ok(sessions)
}

async fn decisions(case: &TestCase) -> anyhow::Result<Finding> {
    let readers = Readers::set_up(case).await?;
    let client = async |numbers: Range<usize>| {
        let mut session = case.node.session().await?;
        for number in numbers.step_by(CLIENTS) {
            readers.read(&mut session, number).await?;
        }
        anyhow::Ok(())
    };
    let all = |from, to| try_join_all((from..from + CLIENTS).map(|first| client(first..to)));
    all(0, WARM_UP).await?;
    let growth_kib = during(case, all(WARM_UP, WARM_UP + DECISIONS)).await?.1.growth_kib();
    Ok((
        growth_kib < 10 << 10,
        format!("{DECISIONS} decisions: +{growth_kib} KiB at the peak (10 MiB)"),
    ))
}

async fn flooded(case: &TestCase, effort: Effort) -> anyhow::Result<Finding> {
    let node = &case.node;
    let ((met, floods), head, body) = tokio::try_join!(
        each_flood(case, effort),
        send_slowly(node, PARTIAL_HEAD),
        send_slowly(node, BODY)
    )?;
    let timeouts =
        format!("headers timed out after {head:.1} s (10), a body after {body:.1} s (30)");
    Ok((
        met && head < 10.0 + TOLERANCE_S && body < 30.0 + TOLERANCE_S,
        format!("{timeouts}{floods}"),
    ))
}

async fn each_flood(case: &TestCase, effort: Effort) -> anyhow::Result<Finding> {
    let frames = floods::hostile_frames().map(|(name, frames)| (name, Some(frames)));
    let (mut met, mut summary) = (true, String::new());
    for (name, frames) in frames.into_iter().chain([("broken handshakes", None)]) {
        let FloodSamples { baseline, flood, span, connections } =
            measure_flood(case, frames, effort).await?;
        let (baseline, growth_kib) = (baseline.p99(), flood.growth_kib());
        let slowdown = flood.p99().div_duration_f64(baseline);
        met &= slowdown < 3.0 && growth_kib < 64 << 10;
        summary += &format!(
            "\n   {name} for {span:.0?} over {connections} connections: p99 {slowdown:.2} times \
             {baseline:.2?} (3); +{growth_kib} KiB (64 MiB)"
        );
    }
    Ok((met, summary))
}

/// The pooled samples of one flood, and of the idle periods between its slices.
struct FloodSamples {
    baseline: Samples,
    flood: Samples,
    /// The total duration of the flood.
    span: Duration,
    connections: usize,
}

/// Alternates between idle periods and flooding, so that other load affects both alike.
async fn measure_flood(
    case: &TestCase,
    frames: Option<Vec<u8>>,
    effort: Effort,
) -> anyhow::Result<FloodSamples> {
    let (total, slices) = if effort.full { FLOOD } else { FLOOD_SHORT };
    let (mut baselines, mut floods) = (Vec::new(), Vec::new());
    let (mut span, mut connections) = (Duration::ZERO, 0);
    for left in (1..=slices).rev() {
        time::sleep(SETTLE).await;
        baselines.push(idle(case).await?);
        // A slice lasts until its last connection ends. Later slices make up for the overrun.
        let slice = total.saturating_sub(span) / left;
        let (node, frames, start) = (case.node.clone(), frames.clone(), time::now());
        let flooding = task::run_niced(async move {
            let each = |_| flood(&node, frames.as_deref(), slice);
            try_join_all((0..FLOOD_CONNECTIONS * effort.scale).map(each)).await
        });
        let (counts, samples) = during(case, flooding).await?;
        span += start.elapsed();
        connections += counts.iter().sum::<usize>();
        floods.push(samples);
    }
    Ok(FloodSamples {
        baseline: Samples::pooled(baselines),
        flood: Samples::pooled(floods),
        span,
        connections,
    })
}

/// Sends `frames`, or else a broken TLS handshake, on successive connections. Returns their number.
async fn flood(node: &NodeClient, frames: Option<&[u8]>, span: Duration) -> anyhow::Result<usize> {
    let api = node.info.api_address;
    let frames = frames.map(|frames| [&floods::preface(), frames].concat());
    let (start, mut count) = (time::now(), 0);
    // Connections end with a reset, because `TIME_WAIT` would exhaust the machine's ports.
    while start.elapsed() < span {
        if let Some(frames) = &frames {
            let stream = node.http2().await?;
            stream.get_ref().0.set_zero_linger()?;
            send_until_closed(stream, frames, true).await?;
        } else {
            let socket = TcpSocket::new_v4()?;
            socket.set_zero_linger()?;
            send_until_closed(socket.connect(api).await?, BROKEN_HELLO, false).await?;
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
const SETTLE: Duration = Duration::from_millis(500);
/// Concurrent connections; enough to saturate the flooding thread's core.
const FLOOD_CONNECTIONS: u32 = 8;
/// A `ClientHello` of one byte, in two records.
const BROKEN_HELLO: &[u8] = b"\x16\x03\x01\x00\x02\x01\x00\x16\x03\x01\x00\x03\x00\x01\x00";
const BODY: &[u8] = b"PUT /v1/secret/data/x HTTP/1.1\r\nHost: node\r\nContent-Length: 9999\r\n\r\n";
/// How late a timeout may be observed.
const TOLERANCE_S: f64 = 0.5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mann_whitney_detects_only_a_shift() {
        // U = 0 of 25 pairs.
        assert!((mann_whitney_z(&[1, 2, 3, 4, 5], &[6, 7, 8, 9, 10]) + 2.611).abs() < 0.001);
        assert!(mann_whitney_z(&[1, 4, 5, 8], &[2, 3, 6, 7]).abs() < 0.001);
    }
}
