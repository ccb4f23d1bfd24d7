//! Timing side channels. Samples are interleaved, so that other load affects all variants alike.
//! Minimums are compared, because load only adds time.

use std::time::Duration;

use anyhow::ensure;
use conclave_testkit::Response;
use serde_json::json;

use super::TestCase;
use crate::http::{Request, Session};
use crate::response::ResponseExt;
use crate::time;

/// CVE-2025-6011: a login of an unknown user skipped the password hash.
pub(super) async fn unknown_user_costs_a_full_password_hash(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.userpass().await?;
    case.disable_lockout(&mount).await?;
    case.user(&mount, "anna", json!({"password": "right"})).await?;
    let mut session = case.node.session().await?;
    let mut samples = Samples::new(["anna", "nobody", "an%20na"]);
    for _ in 0..if time::has_thresholds() { LOGINS } else { 1 } {
        for number in 0..samples.names.len() {
            let target = format!("/v1/auth/{mount}/login/{}", samples.names[number]);
            let body = br#"{"password":"wrong"}"#;
            let request = Request::post(&target, "", body);
            samples.take(number, &mut session, &request).await?.check(&[400], "a failed login")?;
        }
    }
    samples.check_alike(0.5, Duration::from_millis(5))
}

/// GHSA-34fc-gh42-pj53: a token was compared in variable time.
pub(super) async fn token_lookup_time_ignores_matching_prefixes(
    case: &TestCase,
) -> anyhow::Result<()> {
    let token = case.token(json!({"policies": "default"})).await?.token;
    let forged = |correct: usize| {
        let wrong = |letter: char| if letter == 'x' { 'y' } else { 'x' };
        let forged = token.chars().enumerate();
        forged.map(|(index, c)| if index < correct { c } else { wrong(c) }).collect::<String>()
    };
    let tries = [4, 8, 16, token.len() - 1].map(forged);
    let mut session = case.node.session().await?;
    let mut samples = Samples::new(["4 right", "8 right", "16 right", "all but one right"]);
    let mut first: Option<Response> = None;
    for _ in 0..LOOKUPS {
        for (number, token) in tries.iter().enumerate() {
            let request = Request::get("/v1/auth/token/lookup-self", token);
            let response = samples.take(number, &mut session, &request).await?;
            let response = response.check(&[403], "a forged token")?.normalized();
            let first = first.get_or_insert_with(|| response.clone());
            ensure!(response == *first, "{response:?}, not {first:?}");
        }
    }
    samples.check_alike(0.3, Duration::from_millis(1))
}

/// CVE-2020-25594: mounts could be enumerated without a token.
pub(super) async fn mounts_cannot_be_enumerated(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.kv().await?;
    case.put(&format!("{mount}/data/x"), json!({})).await?;
    let auth = case.userpass().await?;
    let absent = case.named("no");
    let unprivileged = case.unprivileged().await?;
    let pairs = [
        (format!("{mount}/data/x"), format!("{absent}/data/x")),
        (format!("{mount}/config"), format!("{absent}/config")),
        (format!("auth/{auth}/users/x"), format!("auth/{absent}/users/x")),
        (format!("sys/mounts/{mount}"), format!("sys/mounts/{absent}")),
        (format!("sys/mounts/{mount}/tune"), format!("sys/mounts/{absent}/tune")),
        (format!("sys/auth/{auth}"), format!("sys/auth/{absent}")),
        (format!("sys/internal/ui/mounts/{mount}"), format!("sys/internal/ui/mounts/{absent}")),
    ];
    for (existing, missing) in &pairs {
        for method in ["GET", "LIST", "POST", "DELETE", "SCAN"] {
            for caller in
                [case.anonymous(), case.node.with_token("hvs.wrong"), unprivileged.clone()]
            {
                let body: &[u8] = if method == "POST" { b"{\"type\":\"kv\"}" } else { b"" };
                let what = format!("{method} {existing}");
                let one = caller.call(method, existing, &[], body).await?.check(&[403], &what)?;
                let other = caller.call(method, missing, &[], body).await?.check(&[403], &what)?;
                ensure!(
                    one.text() == other.text().replace(&absent, &mount),
                    "{what}: {one}, not {other}"
                );
            }
        }
    }
    check_equal_times(case, &pairs[0].0, &pairs[0].1).await
}

async fn check_equal_times(case: &TestCase, existing: &str, missing: &str) -> anyhow::Result<()> {
    let mut session = case.node.session().await?;
    let mut samples = Samples::new(["existing", "missing"]);
    for _ in 0..LOOKUPS {
        for (number, path) in [existing, missing].into_iter().enumerate() {
            let target = format!("/v1/{path}");
            let request = Request::get(&target, "");
            samples.take(number, &mut session, &request).await?.check(&[403], path)?;
        }
    }
    samples.check_alike(0.3, Duration::from_millis(1))
}

/// A check's responses were correct, but the machine may be too busy to compare their times.
#[derive(Debug)]
pub(super) struct TimingNotRun;

impl std::fmt::Display for TimingNotRun {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("response times were not compared")
    }
}

/// Response times of several variants of a request.
struct Samples<const N: usize> {
    names: [&'static str; N],
    taken: [Vec<Duration>; N],
}

impl<const N: usize> Samples<N> {
    fn new(names: [&'static str; N]) -> Self {
        Self { names, taken: [const { Vec::new() }; N] }
    }

    /// Times one request of the variant `number`.
    async fn take(
        &mut self,
        number: usize,
        session: &mut Session,
        request: &Request<'_>,
    ) -> anyhow::Result<Response> {
        let start = time::now();
        let response = session.send(request).await?;
        self.taken[number].push(start.elapsed());
        Ok(response)
    }

    /// Checks that the minimum of each variant is close to that of the first: within `fraction` of
    /// it, or within `noise`. A run without thresholds returns [`TimingNotRun`], so this must be
    /// the last step of a check.
    fn check_alike(self, fraction: f64, noise: Duration) -> anyhow::Result<()> {
        ensure!(time::has_thresholds(), TimingNotRun);
        let shortest = self.taken.map(|samples| samples.into_iter().min().unwrap_or_default());
        let tolerance = shortest[0].mul_f64(fraction).max(noise);
        let alike = shortest.iter().all(|other| shortest[0].abs_diff(*other) <= tolerance);
        ensure!(alike, "the shortest of {:?} are {shortest:?}", self.names);
        Ok(())
    }
}

/// Few, because each costs a password hash.
const LOGINS: usize = 7;
const LOOKUPS: usize = 40;
