//! Checks that tokens and leases expire at their TTL on every node.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::ensure;
use futures::future::try_join_all;
use serde_json::json;

use crate::http::NodeClient;
use crate::response::ResponseExt;
use crate::time;

/// A token or a lease, and when it was issued.
pub(super) struct Issued {
    kind: Credential,
    /// It was issued between `sent` and `received`.
    sent: Instant,
    received: Instant,
}

enum Credential {
    Token(String),
    Lease(String),
}

impl Issued {
    /// Issues a token and a lease through every node, and retries failed requests.
    pub(super) async fn issue_everywhere(nodes: &[NodeClient]) -> anyhow::Result<Vec<Self>> {
        let mut credentials = Vec::new();
        for node in nodes {
            for is_lease in [false, true] {
                let issue = async {
                    loop {
                        let sent = time::now();
                        if let Ok(kind) = Credential::issue(node, is_lease).await {
                            return Self { kind, sent, received: time::now() };
                        }
                        time::sleep(POLL).await;
                    }
                };
                credentials.push(time::timeout(ISSUE_MAX, "a token or a lease", issue).await?);
            }
        }
        Ok(credentials)
    }

    /// Checks a lookup that ran from `sent` to `received`. Returns its certain deviation from the
    /// TTL.
    fn check_lookup(
        &self,
        valid: bool,
        sent: Instant,
        received: Instant,
    ) -> anyhow::Result<Duration> {
        let (direction, deviation) = match valid {
            true => ("expired later", sent.saturating_duration_since(self.received + TTL)),
            false => ("expired earlier", (self.sent + TTL).saturating_duration_since(received)),
        };
        // Even without thresholds, an expiry at the clock jump must fail.
        let deviation_max = if time::has_thresholds() { DEVIATION_MAX } else { TTL / 2 };
        ensure!(
            deviation < deviation_max,
            "{} {direction} than its TTL, by {} ms",
            self.kind,
            deviation.as_millis()
        );
        Ok(deviation)
    }
}

impl Credential {
    async fn issue(node: &NodeClient, is_lease: bool) -> anyhow::Result<Self> {
        if is_lease {
            let lease =
                node.get(&format!("dynamic/for/{}", TTL.as_secs())).await?.check_ok("a lease")?;
            return Ok(Self::Lease(lease.string("/lease_id")?));
        }
        let body = json!({"policies": ["default"], "ttl": TTL.as_secs()});
        let created = node.post("auth/token/create", &body).await?.check_ok("a token")?;
        Ok(Self::Token(created.string("/auth/client_token")?))
    }

    /// Whether a node considers it valid; `None` if the lookup is inconclusive.
    async fn is_valid(&self, node: &NodeClient) -> Option<bool> {
        let (response, expired) = match self {
            Self::Token(token) => (node.with_token(token).get("auth/token/lookup-self").await, 403),
            Self::Lease(id) => {
                let body = json!({ "lease_id": id });
                (node.post("sys/leases/lookup", &body).await, 400)
            }
        };
        match response.ok()?.status {
            200 => Some(true),
            status => (status == expired).then_some(false),
        }
    }
}

impl fmt::Display for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Token(_) => "a token",
            Self::Lease(_) => "a lease",
        })
    }
}

/// Totals of the lookups.
#[derive(Debug, Default)]
pub(super) struct Totals {
    credentials: usize,
    valid: usize,
    expired: usize,
    /// The largest deviation from the TTL.
    deviation: Duration,
}

impl Totals {
    pub(super) fn add(&mut self, more: &Self) {
        self.credentials += more.credentials;
        self.valid += more.valid;
        self.expired += more.expired;
        self.deviation = self.deviation.max(more.deviation);
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { credentials, valid, expired, deviation } = self;
        let deviation = deviation.as_millis();
        write!(
            f,
            "{credentials} tokens and leases, seen valid {valid} times and expired {expired} times on three \
             nodes, never more than {deviation} ms from their TTL"
        )
    }
}

/// Looks up every credential at every node until all have expired.
pub(super) async fn watch(nodes: &[NodeClient], credentials: &[Issued]) -> anyhow::Result<Totals> {
    let each = nodes.iter().map(|node| async move {
        let watching = Box::pin(watch_at(node, credentials));
        time::timeout(WATCH_MAX, "the last expiry", watching).await?
    });
    let mut all = Totals { credentials: credentials.len(), ..Totals::default() };
    for totals in try_join_all(each).await? {
        all.add(&totals);
    }
    ensure!(all.valid >= credentials.len(), "none was seen valid: invalid run");
    Ok(all)
}

async fn watch_at(node: &NodeClient, credentials: &[Issued]) -> anyhow::Result<Totals> {
    let mut totals = Totals::default();
    let mut pending: Vec<&Issued> = credentials.iter().collect();
    while !pending.is_empty() {
        let mut remaining = Vec::new();
        for credential in pending {
            let sent = time::now();
            let valid =
                time::timeout(RESPONSE_MAX, "a response", credential.kind.is_valid(node)).await;
            if let Ok(Some(valid)) = valid {
                totals.deviation =
                    totals.deviation.max(credential.check_lookup(valid, sent, time::now())?);
                totals.valid += usize::from(valid);
                totals.expired += usize::from(!valid);
            }
            // Lookups continue until one that was sent after the latest allowed expiry fails.
            let is_done = matches!(valid, Ok(Some(false)))
                && sent > credential.received + TTL + DEVIATION_MAX;
            remaining.extend((!is_done).then_some(credential));
        }
        pending = remaining;
        time::sleep(POLL).await;
    }
    Ok(totals)
}

const TTL: Duration = Duration::from_secs(10);
const DEVIATION_MAX: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(250);
const RESPONSE_MAX: Duration = Duration::from_secs(2);
const ISSUE_MAX: Duration = Duration::from_secs(30);
const WATCH_MAX: Duration = Duration::from_secs(90);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_certain_deviation_from_the_ttl_fails() {
        let sent = time::now();
        let received = sent + Duration::from_millis(500);
        let credential = Issued { kind: Credential::Token(String::new()), sent, received };
        let at = |ms: u64| sent + Duration::from_millis(ms);
        assert!(
            credential.check_lookup(true, at(11_400), at(20_000)).is_ok(),
            "it may have been issued late"
        );
        assert!(credential.check_lookup(true, at(11_600), at(11_700)).is_err());
        assert!(credential.check_lookup(false, at(0), at(9_100)).is_ok());
        assert!(credential.check_lookup(false, at(0), at(8_900)).is_err());
    }
}
