//! Keeps a process logged in.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};

use crate::{Auth, Backoff, Client, Error, Hold, Keeper, Login, Reason, runtime};

/// Logs in, renews the token, and logs in again before it expires or after it is revoked.
///
/// Leases end with the token that created them, so read them again after [`Self::changed`].
/// Dropping the last clone stops the background task but does not revoke the token.
///
/// ```no_run
/// # use conclave_sdk::{Client, Error, Login, TokenSource};
/// # async fn example() -> Result<(), Error> {
/// let source = TokenSource::start(&Client::from_env().await?, Login::kubernetes("web")?);
/// let secret = source.client().await?.kv("secret").get("web", None).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct TokenSource {
    state: watch::Receiver<State>,
    check: Arc<Notify>,
}

#[derive(Debug, Default)]
struct State {
    /// The token, as long as it is believed to be valid.
    current: Option<Auth>,
    /// The outcome of the latest login attempt.
    attempt: Option<Result<Auth, Error>>,
}

impl TokenSource {
    /// Starts logging in, with a backoff of one second to one minute between failed attempts. Must
    /// be called inside a tokio runtime.
    pub fn start(client: &Client, login: Login) -> Self {
        Self::start_with(
            client,
            login,
            Backoff::new(Duration::from_secs(1), Duration::from_secs(60)),
        )
    }

    /// Like [`Self::start`], with another backoff.
    pub fn start_with(client: &Client, login: Login, backoff: Backoff) -> Self {
        let (sender, state) = watch::channel(State::default());
        let source = Self { state, check: Arc::default() };
        let task = Task { client: client.clone(), state: sender, check: source.check.clone() };
        runtime::spawn(async move {
            tokio::select! {
                () = task.state.closed() => {}
                () = Box::pin(task.run(login, backoff)) => {}
            }
        });
        source
    }

    /// Returns a client with the current token. It is cheap; call it for each use.
    pub async fn client(&self) -> Result<Client, Error> {
        Ok(self.auth().await?.client)
    }

    /// Returns the current token. Without one, it waits for a login and returns its outcome.
    pub async fn auth(&self) -> Result<Auth, Error> {
        let outcome =
            |state: &State| state.current.clone().map(Ok).or_else(|| state.attempt.clone());
        let mut state = self.state.clone();
        let state = state.wait_for(|state| state.attempt.is_some()).await;
        state.ok().and_then(|state| outcome(&state)).ok_or_else(stopped)?
    }

    /// Waits for the outcome of the next login attempt, starting with the first. Cancel-safe.
    pub async fn changed(&mut self) -> Result<Auth, Error> {
        loop {
            self.state.changed().await.map_err(|_| stopped())?;
            if let Some(attempt) = &self.state.borrow_and_update().attempt {
                return attempt.clone();
            }
        }
    }

    /// Checks now, rather than within a minute, whether the token was revoked. Call it when a
    /// request is denied.
    pub fn check(&self) {
        self.check.notify_one();
    }
}

struct Task {
    client: Client,
    state: watch::Sender<State>,
    check: Arc<Notify>,
}

impl Task {
    async fn run(&self, mut login: Login, mut backoff: Backoff) {
        // The previous token stays in use, and is renewed if possible, until a login succeeds.
        let mut keeper: Option<Keeper> = None;
        loop {
            let attempt = self.client.login(&mut login).await;
            let has_ended = matches!(keeper.as_ref().map(Keeper::hold), Some(Hold::Ended { .. }));
            self.state.send_modify(|state| {
                state.current =
                    attempt.clone().ok().or(state.current.take().filter(|_| !has_ended));
                state.attempt = Some(attempt.clone());
            });
            let Ok(auth) = attempt else {
                runtime::sleep(backoff.next_delay()).await;
                continue;
            };
            backoff.reset();
            tokio::select! {
                _ = keeper.insert(auth.keep()).replacement_due() => {}
                () = login.poll() => {}
                () = self.revocation(&auth) => drop(self.state.send_replace(State::default())),
            }
            runtime::sleep_until(auth.issued + INTERVAL_MIN).await;
        }
    }

    /// Returns when the cluster no longer accepts the token.
    async fn revocation(&self, auth: &Auth) {
        // A periodic lookup would spend a use, or fill the audit log with denials.
        let polls = !auth.has_limited_uses
            && auth.policies.iter().any(|name| name == "default" || name == "root");
        loop {
            let is_requested =
                runtime::within(CHECK_INTERVAL, self.check.notified()).await.is_some();
            // A policy may deny the lookup to a valid token, and would deny it to the next one too.
            if (polls || is_requested)
                && let Err(error) = auth.client.read("auth/token/lookup-self").await
                && error.reason() == Some(Reason::InvalidToken)
            {
                return;
            }
            runtime::sleep(INTERVAL_MIN).await;
        }
    }
}

fn stopped() -> Error {
    Error::Config { message: "the runtime of the token source has shut down".into() }
}

const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The shortest time between two successful logins, and between two checks.
const INTERVAL_MIN: Duration = Duration::from_millis(500);
