//! Checks the tokens that the static secret cache serves.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use conclave_sdk::{Client, Error, Token};
use serde_json::Value;
use tokio::time::Instant;

use crate::{lease, time};

pub(super) struct TokenCheck {
    client: Client,
    /// The tokens that the cluster has accepted. None has a limited number of uses.
    known: Mutex<BTreeMap<String, Status>>,
}

#[derive(Clone, Copy)]
struct Status {
    next_check: Instant,
    expiry: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Verdict {
    Valid,
    /// It was valid and has not expired, but the cluster is unavailable.
    Unconfirmed,
    /// It is invalid or unknown, or the cluster must count its uses.
    Refused,
}

impl TokenCheck {
    pub(super) fn new(client: Client) -> Self {
        Self { client, known: Mutex::default() }
    }

    /// Contacts the cluster unless it has accepted the token within [`INTERVAL`].
    pub(super) async fn check(&self, token: &str, namespace: &str) -> Verdict {
        let asked = Instant::now();
        if self.unexpired(token).is_some_and(|status| asked < status.next_check) {
            return Verdict::Valid;
        }
        match time::within(CHECK_TIME_MAX, Box::pin(self.fetch(token, namespace))).await {
            Some(Ok(data)) if data["num_uses"] == 0 => {
                let left = data["expires_in_ms"].as_u64().map(Duration::from_millis);
                let expiry = left.and_then(|left| asked.checked_add(left));
                self.remember(token, Status { next_check: asked + INTERVAL, expiry });
                Verdict::Valid
            }
            Some(Err(error)) if !lease::is_refusal(&error) => self.last_verdict(token),
            None => self.last_verdict(token),
            Some(_) => {
                self.lock().remove(token);
                Verdict::Refused
            }
        }
    }

    /// The verdict while the cluster is unavailable.
    pub(super) fn last_verdict(&self, token: &str) -> Verdict {
        self.unexpired(token).map_or(Verdict::Refused, |_| Verdict::Unconfirmed)
    }

    async fn fetch(&self, token: &str, namespace: &str) -> Result<Value, Error> {
        let client = self.client.with_token(&Token::new(token))?.with_namespace(namespace)?;
        client.read("auth/token/status-self").await?.map_or(Ok(Value::Null), |reply| reply.value())
    }

    fn unexpired(&self, token: &str) -> Option<Status> {
        let status = self.lock().get(token).copied();
        status.filter(|status| status.expiry.is_none_or(|expiry| Instant::now() < expiry))
    }

    fn remember(&self, token: &str, status: Status) {
        let mut known = self.lock();
        known.insert(token.to_owned(), status);
        if known.len() > TOKENS_MAX {
            let oldest = known.values().map(|status| status.next_check).min();
            known.retain(|_, status| Some(status.next_check) != oldest);
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Status>> {
        self.known.lock().expect("no panic while the lock is held")
    }
}

/// How long a revoked token can still read its cached secrets.
const INTERVAL: Duration = Duration::from_secs(1);
const CHECK_TIME_MAX: Duration = Duration::from_secs(2);
const TOKENS_MAX: usize = 10_000;
