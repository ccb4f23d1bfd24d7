//! Holding a lease or a token: renewed in time, and whoever needs it is told when that ends.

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
    /// The expiry time of an ending term, and when to replace it.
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
        // An error means that nobody works on it any more, and nothing changes.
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
    pub fn keep(&self, lent: &LogicalResponse) -> Result<Keeper, Error> {
        if lent.lease_id.is_empty() {
            let message = "the response has no lease to renew".into();
            return Err(Error::Argument { message });
        }
        let length = seconds(lent.lease_duration_s);
        let term = Term { asked: lent.asked, length, last: not_renewable(lent.renewable) };
        let body = json!({"lease_id": lent.lease_id, "increment": length.as_secs()});
        Ok(Held::new(self, "sys/leases/renew", body, length).start(term))
    }

    /// Starts renewing this client's token.
    pub async fn keep_token(&self) -> Result<Keeper, Error> {
        let asked = runtime::now();
        let found = self.logical().call(Operation::Read, "auth/token/lookup-self", None).await?;
        let token = found.value()?;
        if token["expire_time"].is_null() {
            return Ok(forever());
        }
        let length = whole_seconds(&token["ttl"]);
        // It may be near its end: renewed, it is to live as long as it did at first.
        let whole = length.max(whole_seconds(&token["creation_ttl"]));
        let term = Term { asked, length, last: not_renewable(token["renewable"] == true) };
        let body = json!({"increment": whole.as_secs()});
        Ok(Held::new(self, "auth/token/renew-self", body, whole).start(term))
    }
}

impl Auth {
    /// Starts renewing the token. Must be called inside a tokio runtime.
    pub fn keep(&self) -> Keeper {
        if self.ttl.is_zero() {
            return forever();
        }
        let length = self.ttl.min(LENGTH_MAX);
        let whole = length.max(seconds(self.creation_ttl_s));
        let term = Term { asked: self.issued, length, last: not_renewable(self.renewable) };
        let body = json!({"increment": whole.as_secs()});
        Held::new(&self.client, "auth/token/renew-self", body, whole).start(term)
    }
}

/// Holds what needs no renewal.
fn forever() -> Keeper {
    let (told, hold) = watch::channel(Hold::Kept { until: None });
    // Without its sender, whoever waits for a change would be woken at once.
    runtime::spawn(async move { told.closed().await });
    Keeper { hold, due: None }
}

/// What is renewed, and how.
struct Held {
    client: Client,
    path: &'static str,
    body: Value,
    /// For how long it is to live from each renewal on.
    whole: Duration,
    /// Renewals come after this part of a life, in thousandths.
    patience: u32,
}

/// How long it lives, as it was told last.
struct Term {
    /// The length counts from here: before the cluster was asked, and so never too long.
    asked: Instant,
    length: Duration,
    /// Why no other term follows, if that is known.
    last: Option<&'static str>,
}

impl Term {
    fn end(&self) -> Instant {
        self.asked + self.length
    }

    fn hold(&self) -> Hold {
        match self.last {
            Some(why) => Hold::Ending { at: self.end(), why: why.to_owned() },
            None => Hold::Kept { until: Some(self.end()) },
        }
    }
}

impl Held {
    fn new(client: &Client, path: &'static str, body: Value, whole: Duration) -> Self {
        // Between half of a life and two thirds of it, so that those who began together, after a
        // deployment say, do not renew together.
        let patience = 500 + (client.random() % 167) as u32;
        Self { client: client.clone(), path, body, whole, patience }
    }

    fn start(self, term: Term) -> Keeper {
        let (told, hold) = watch::channel(term.hold());
        runtime::spawn(async move {
            // Whoever dropped the keeper wants no more renewals.
            tokio::select! {
                () = told.closed() => {}
                why = self.keep(term, &told) => { told.send_replace(Hold::Ended { why }); }
            }
        });
        Keeper { hold, due: None }
    }

    /// Renews until it has ended; why.
    async fn keep(&self, mut term: Term, told: &watch::Sender<Hold>) -> String {
        loop {
            if let Some(why) = term.last {
                runtime::sleep_until(term.end()).await;
                return why.to_owned();
            }
            runtime::sleep_until(term.asked + term.length * self.patience / 1000).await;
            term = match self.renew_before(term.end(), told).await {
                Ok(term) => term,
                Err(why) => return why,
            };
            told.send_replace(term.hold());
        }
    }

    /// Tries to renew until that works or the end has come.
    async fn renew_before(&self, end: Instant, told: &watch::Sender<Hold>) -> Result<Term, String> {
        loop {
            let left = end.saturating_duration_since(runtime::now());
            // A call may wait for a leader longer than this has to live, and who needs it must learn in
            // time how it stands.
            let outcome = runtime::within((left / 4).max(PAUSE_MIN), self.renew()).await;
            let why = match outcome {
                Some(Ok(term)) => return Ok(term),
                Some(Err(error)) if is_final(&error) || left.is_zero() => {
                    return Err(error.to_string());
                }
                None if left.is_zero() => return Err(SILENCE.to_owned()),
                Some(Err(error)) => format!("renewal failed and will be retried: {error}"),
                None => SILENCE.to_owned(),
            };
            told.send_replace(Hold::Ending { at: end, why });
            runtime::sleep((left / 8).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }

    async fn renew(&self) -> Result<Term, Error> {
        let (logical, asked) = (self.client.logical(), runtime::now());
        let answer = logical.call(Operation::Write, self.path, Some(&self.body)).await?;
        let (length, renewable) = match &answer.auth {
            Some(auth) => {
                let auth = parse(auth)?;
                (whole_seconds(&auth["lease_duration"]), auth["renewable"] == true)
            }
            None => (seconds(answer.lease_duration_s), answer.renewable),
        };
        // It was asked to live as long as ever, so whatever is shorter by more than roundings is all
        // that the cluster still grants.
        let capped = length < (self.whole * 9 / 10).max(LENGTH_MIN);
        let last = not_renewable(renewable)
            .or(capped.then_some("it has reached its maximum TTL and can no longer be renewed"));
        Ok(Term { asked, length, last })
    }
}

fn not_renewable(renewable: bool) -> Option<&'static str> {
    (!renewable).then_some("it is not renewable")
}

/// Whether the cluster knows of no such lease any more. Whoever is merely not allowed to renew may be
/// again, and what it holds lives until its end.
fn is_final(error: &Error) -> bool {
    matches!(error.code(), Some(ErrorCode::InvalidRequest | ErrorCode::NotFound))
}

fn whole_seconds(number: &Value) -> Duration {
    seconds(number.as_u64().unwrap_or(0))
}

fn seconds(number: u64) -> Duration {
    Duration::from_secs(number).min(LENGTH_MAX)
}

const SILENCE: &str = "renewal timed out";
/// Between two tries to renew.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// What lives for a shorter time is not renewed again.
const LENGTH_MIN: Duration = Duration::from_secs(1);
/// No longer life is believed, so that no sum of times overflows: ten years.
const LENGTH_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
