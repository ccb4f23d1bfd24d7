//! Renews a lease or token in the background, and reports when it is about to expire.

use std::time::{Duration, Instant};

use conclave_proto::ErrorCode;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::auth::Auth;
use crate::client::Client;
use crate::error::Error;
use crate::kv::parse;
use crate::logical::{LogicalResponse, Operation};
use crate::runtime;

/// The state of the lease or token that a [`Keeper`] renews.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Hold {
    /// It is valid and will be renewed before it expires.
    Kept {
        /// The current expiry time; `None` if it never expires.
        until: Option<Instant>,
    },
    /// It is about to expire; obtain a replacement. After a transient failure the keeper keeps
    /// retrying, and the state may return to `Kept`.
    Ending {
        /// The expiry time.
        at: Instant,
        /// Why it is not being renewed.
        why: String,
    },
    /// It has expired or was revoked.
    Ended {
        /// The reason.
        why: String,
    },
}

/// Renews a lease or token in the background for as long as possible. Dropping the keeper stops
/// renewal but does not revoke anything.
///
/// ```no_run
/// # async fn example(client: conclave_sdk::Client) -> Result<(), conclave_sdk::Error> {
/// let leased = client.logical().borrow("database/creds/app").await?;
/// let mut keeper = client.keep(&leased)?;
/// // … work with `leased.value()?` …
/// let why = keeper.ending().await;
/// println!("new credentials are needed: {why:?}");
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Keeper {
    hold: watch::Receiver<Hold>,
    /// The expiry time of [`Hold::Ending`], and when its replacement is due.
    due: Option<(Instant, Instant)>,
}

impl Keeper {
    /// The current state.
    pub fn hold(&self) -> Hold {
        self.hold.borrow().clone()
    }

    /// Waits for the next state change, which includes each renewal. Returns at once after
    /// [`Hold::Ended`].
    pub async fn changed(&mut self) -> Hold {
        // An error means that the renewal task has ended, so the state is final.
        let _ = self.hold.changed().await;
        self.hold.borrow_and_update().clone()
    }

    /// Waits until a replacement is needed: the state is [`Hold::Ending`] or [`Hold::Ended`].
    pub async fn ending(&mut self) -> Hold {
        let ending = self.hold.wait_for(|hold| !matches!(hold, Hold::Kept { .. })).await;
        let ending = ending.map(|hold| hold.clone());
        ending.unwrap_or_else(|_| self.hold())
    }

    /// Like [`Self::ending`], but then waits for two thirds of the remaining time, so that a lease
    /// that was never renewable is used too, and a failed renewal can recover. Cancel-safe.
    pub async fn replacement_due(&mut self) -> Hold {
        loop {
            let hold = self.ending().await;
            let Hold::Ending { at, .. } = hold else { return hold };
            let now = runtime::now();
            self.due.take_if(|(expiry, _)| *expiry != at);
            let (_, due) =
                *self.due.get_or_insert((at, at - at.saturating_duration_since(now) / 3));
            let changed = runtime::within(due.saturating_duration_since(now), self.hold.changed());
            if !matches!(changed.await, Some(Ok(()))) {
                return hold;
            }
        }
    }
}

impl Client {
    /// Starts renewing the lease in this response. Must be called inside a tokio runtime.
    pub fn keep(&self, response: &LogicalResponse) -> Result<Keeper, Error> {
        if response.lease_id.is_empty() {
            let message = "the response has no lease to renew".into();
            return Err(Error::Argument { message });
        }
        let ttl = seconds(response.lease_duration_s);
        let term = Term {
            requested_at: response.asked,
            ttl,
            final_reason: not_renewable(response.renewable),
        };
        let body = json!({"lease_id": response.lease_id, "increment": ttl.as_secs()});
        Ok(Renewer::new(self, "sys/leases/renew", body, ttl).start(term))
    }

    /// Starts renewing this client's token.
    pub async fn keep_token(&self) -> Result<Keeper, Error> {
        let requested_at = runtime::now();
        let found = self.logical().call(Operation::Read, "auth/token/lookup-self", None).await?;
        let token = found.value()?;
        if token["expire_time"].is_null() {
            return Ok(forever());
        }
        let ttl = json_seconds(&token["ttl"]);
        // The token may be close to expiry, so renew it for its creation TTL.
        let increment = ttl.max(json_seconds(&token["creation_ttl"]));
        let term =
            Term { requested_at, ttl, final_reason: not_renewable(token["renewable"] == true) };
        let body = json!({"increment": increment.as_secs()});
        Ok(Renewer::new(self, "auth/token/renew-self", body, increment).start(term))
    }
}

impl Auth {
    /// Starts renewing the token. Must be called inside a tokio runtime.
    pub fn keep(&self) -> Keeper {
        if self.ttl.is_zero() {
            return forever();
        }
        let ttl = self.ttl.min(TTL_MAX);
        let increment = ttl.max(seconds(self.creation_ttl_s));
        let term =
            Term { requested_at: self.issued, ttl, final_reason: not_renewable(self.renewable) };
        let body = json!({"increment": increment.as_secs()});
        Renewer::new(&self.client, "auth/token/renew-self", body, increment).start(term)
    }
}

/// A keeper for a token that never expires.
fn forever() -> Keeper {
    let (sender, hold) = watch::channel(Hold::Kept { until: None });
    // Keep the sender alive, or waiting for a change would return at once.
    runtime::spawn(async move { sender.closed().await });
    Keeper { hold, due: None }
}

/// The renewal task of one lease or token.
struct Renewer {
    client: Client,
    path: &'static str,
    body: Value,
    /// The TTL that each renewal requests.
    increment: Duration,
    /// The fraction of the TTL after which to renew, in thousandths.
    renew_after_permille: u32,
}

/// The TTL that the cluster last granted.
struct Term {
    /// When the request was sent. Counting from here never overestimates the expiry time.
    requested_at: Instant,
    ttl: Duration,
    /// Why it cannot be renewed again, if that is known.
    final_reason: Option<&'static str>,
}

impl Term {
    fn end(&self) -> Instant {
        self.requested_at + self.ttl
    }

    fn hold(&self) -> Hold {
        match self.final_reason {
            Some(why) => Hold::Ending { at: self.end(), why: why.to_owned() },
            None => Hold::Kept { until: Some(self.end()) },
        }
    }
}

impl Renewer {
    fn new(client: &Client, path: &'static str, body: Value, increment: Duration) -> Self {
        // Renew between a half and two thirds of the TTL. The jitter spreads clients that started
        // together, such as after a deployment.
        let renew_after_permille = 500 + (client.random() % 167) as u32;
        Self { client: client.clone(), path, body, increment, renew_after_permille }
    }

    fn start(self, term: Term) -> Keeper {
        let (sender, hold) = watch::channel(term.hold());
        runtime::spawn(async move {
            // The keeper was dropped.
            tokio::select! {
                () = sender.closed() => {}
                why = self.keep(term, &sender) => { sender.send_replace(Hold::Ended { why }); }
            }
        });
        Keeper { hold, due: None }
    }

    /// Renews until the lease or token ends, and returns the reason.
    async fn keep(&self, mut term: Term, sender: &watch::Sender<Hold>) -> String {
        loop {
            if let Some(why) = term.final_reason {
                runtime::sleep_until(term.end()).await;
                return why.to_owned();
            }
            runtime::sleep_until(term.requested_at + term.ttl * self.renew_after_permille / 1000)
                .await;
            term = match self.renew_before(term.end(), sender).await {
                Ok(term) => term,
                Err(why) => return why,
            };
            sender.send_replace(term.hold());
        }
    }

    /// Retries a renewal until it succeeds, fails permanently or `end` has passed.
    async fn renew_before(
        &self,
        end: Instant,
        sender: &watch::Sender<Hold>,
    ) -> Result<Term, String> {
        loop {
            let left = end.saturating_duration_since(runtime::now());
            // A call may wait for a leader for longer than the remaining TTL. The timeout lets the
            // keeper report `Ending` before the expiry.
            let outcome = runtime::within((left / 4).max(PAUSE_MIN), self.renew()).await;
            let why = match outcome {
                Some(Ok(term)) => return Ok(term),
                Some(Err(error)) if is_final(&error) || left.is_zero() => {
                    return Err(error.to_string());
                }
                None if left.is_zero() => return Err(TIMED_OUT.to_owned()),
                Some(Err(error)) => format!("renewal failed and will be retried: {error}"),
                None => TIMED_OUT.to_owned(),
            };
            sender.send_replace(Hold::Ending { at: end, why });
            runtime::sleep((left / 8).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }

    async fn renew(&self) -> Result<Term, Error> {
        let (logical, requested_at) = (self.client.logical(), runtime::now());
        let response = logical.call(Operation::Write, self.path, Some(&self.body)).await?;
        let (ttl, renewable) = match &response.auth {
            Some(auth) => {
                let auth = parse(auth)?;
                (json_seconds(&auth["lease_duration"]), auth["renewable"] == true)
            }
            None => (seconds(response.lease_duration_s), response.renewable),
        };
        // A TTL that is shorter than the increment by more than rounding was capped at the maximum
        // TTL.
        let capped = ttl < (self.increment * 9 / 10).max(TTL_MIN);
        let final_reason = not_renewable(renewable)
            .or(capped.then_some("it has reached its maximum TTL and can no longer be renewed"));
        Ok(Term { requested_at, ttl, final_reason })
    }
}

fn not_renewable(renewable: bool) -> Option<&'static str> {
    (!renewable).then_some("it is not renewable")
}

/// Whether the lease no longer exists. A denied renewal is not final: the permission may return,
/// and the lease is valid until it expires.
fn is_final(error: &Error) -> bool {
    matches!(error.code(), Some(ErrorCode::InvalidRequest | ErrorCode::NotFound))
}

fn json_seconds(number: &Value) -> Duration {
    seconds(number.as_u64().unwrap_or(0))
}

fn seconds(number: u64) -> Duration {
    Duration::from_secs(number).min(TTL_MAX)
}

const TIMED_OUT: &str = "renewal timed out";
/// The bounds of the pause between renewal attempts.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// A shorter TTL is not renewed again.
const TTL_MIN: Duration = Duration::from_secs(1);
/// TTLs are capped at ten years, so that time arithmetic cannot overflow.
const TTL_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// A keeper whose lease expires in three hours and is not being renewed.
    fn ending() -> (watch::Sender<Hold>, Keeper) {
        let ending = Hold::Ending { at: runtime::now() + HOUR * 3, why: TIMED_OUT.to_owned() };
        let (sender, hold) = watch::channel(ending);
        (sender, Keeper { hold, due: None })
    }

    #[tokio::test(start_paused = true)]
    async fn a_replacement_is_due_after_two_thirds_of_the_remaining_time() {
        let (_sender, mut keeper) = ending();
        let start = tokio::time::Instant::now();
        assert!(matches!(keeper.replacement_due().await, Hold::Ending { .. }));
        // The expiry is on the real clock, which keeps running during the test.
        let waited = start.elapsed();
        assert!(waited.abs_diff(HOUR * 2) < HOUR / 60, "{waited:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_successful_renewal_cancels_the_replacement() {
        let (sender, mut keeper) = ending();
        let mut due = std::pin::pin!(keeper.replacement_due());
        assert_eq!(runtime::within(HOUR, &mut due).await, None);
        sender.send_replace(Hold::Kept { until: None });
        assert_eq!(runtime::within(HOUR * 24, &mut due).await, None);

        let ended = Hold::Ended { why: "revoked".to_owned() };
        sender.send_replace(ended.clone());
        assert_eq!(runtime::within(HOUR / 60, &mut due).await, Some(ended));
    }
}
