//! The `auto_auth` block: logs in and delivers each token to the sinks.

use std::time::Duration;

use conclave_sdk::{Backoff, Client, Login, TokenSource};
use futures::FutureExt;
use futures::future::{LocalBoxFuture, join_all};
use tracing::{error, info};

use crate::block::Block;
use crate::persist::Store;
use crate::sink::Sink;
use crate::{Error, metrics, time};

pub(crate) struct AutoAuth {
    pub(crate) namespace: Option<String>,
    pub(crate) sinks: Vec<Sink>,
    pub(crate) revoke_on_exit: bool,
    login: Login,
    wrap_ttl: Option<Duration>,
    backoff: Backoff,
    exit_on_error: bool,
}

impl AutoAuth {
    pub(crate) fn parse(block: &mut Block) -> Result<Self, Error> {
        let methods = <[Self; 1]>::try_from(block.labeled("method", Self::parse_method)?);
        let [mut method] = methods.map_err(|_| block.error("exactly one method is required"))?;
        let mut sinks = block.labeled("sink", Sink::parse)?;
        sinks.extend(block.block("sinks")?.labeled("sink", Sink::parse)?);
        let revoke_on_exit = block.flag("revoke_on_exit", false)?;
        if block.flag("enable_reauth_on_new_credentials", false)?
            && !method.login.repeat_on_new_credentials()
        {
            block.warn("enable_reauth_on_new_credentials has no effect with this method");
        }
        if method.wraps() && (revoke_on_exit || !matches!(&sinks[..], [sink] if !sink.wraps())) {
            return Err(block.error(
                "a method with wrap_ttl needs one sink, without wrap_ttl, and no revoke_on_exit",
            ));
        }
        Ok(Self { sinks, revoke_on_exit, ..method })
    }

    fn parse_method(kind: &str, block: &mut Block) -> Result<Self, Error> {
        let settings = block.block("config")?.into_json();
        let mut login = Login::new(kind, settings).map_err(|error| block.error(error))?;
        for key in login.unknown_settings().keys() {
            block.warn(&format!("config.{key} is not supported and has no effect"));
        }
        if let Some(mount) = block.text("mount_path")? {
            login = match format!("/{mount}").split_once("/auth/") {
                Some((namespace, name)) => {
                    login.with_namespace(namespace).with_mount(&format!("auth/{name}"))
                }
                None => login.with_mount(&mount),
            };
        }
        let min = block.duration("min_backoff")?.unwrap_or(Duration::from_secs(1));
        let max = block.duration("max_backoff")?.unwrap_or(Duration::from_secs(300).max(min));
        Ok(Self {
            namespace: block.text("namespace")?,
            sinks: Vec::new(),
            revoke_on_exit: false,
            login,
            wrap_ttl: block.duration("wrap_ttl")?,
            backoff: Backoff::new(min.min(max), max),
            exit_on_error: block.flag("exit_on_err", false)?,
        })
    }

    pub(crate) fn wraps(&self) -> bool {
        self.wrap_ttl.is_some()
    }

    /// Returns the token source, unless the login is wrapped, and the job that serves the sinks.
    /// With `once`, the job ends after the first delivery.
    pub(crate) fn start(
        self,
        client: &Client,
        store: Store,
        once: bool,
    ) -> (Option<TokenSource>, LocalBoxFuture<'_, Result<(), Error>>) {
        if let Some(ttl) = self.wrap_ttl {
            return (None, self.deliver_wrapped(client, ttl).boxed_local());
        }
        let login = match store.token() {
            Some(token) => self.login.resuming(token),
            None => self.login,
        };
        let tokens = TokenSource::start_with(client, login, self.backoff);
        let job = deliver(tokens.clone(), self.sinks, store, self.exit_on_error, once);
        (Some(tokens), job.boxed_local())
    }

    /// The agent never sees a wrapped token, so it logs in once and cannot renew.
    async fn deliver_wrapped(mut self, client: &Client, ttl: Duration) -> Result<(), Error> {
        let ttl = ttl.as_secs().max(1).to_string();
        loop {
            let attempt = self.login.send(client, Some(&ttl)).await;
            if let Some(response) = report(attempt, self.exit_on_error)? {
                let wrapped = response.wrap_info;
                let wrapped = wrapped.ok_or(Error("the login response is not wrapped".into()))?;
                self.sinks[0].deliver(client, &String::from_utf8_lossy(&wrapped)).await;
                return Ok(());
            }
            time::sleep(self.backoff.next_delay()).await;
        }
    }
}

async fn deliver(
    mut tokens: TokenSource,
    sinks: Vec<Sink>,
    store: Store,
    exit_on_error: bool,
    once: bool,
) -> Result<(), Error> {
    let mut attempt = tokens.changed().await;
    loop {
        let Some(auth) = report(attempt, exit_on_error)? else {
            attempt = tokens.changed().await;
            continue;
        };
        store.set_token(&auth);
        let writes = sinks.iter().map(|sink| sink.deliver(&auth.client, auth.token.expose()));
        attempt = tokio::select! {
            newer = tokens.changed() => newer,
            _ = join_all(writes) => if once { return Ok(()) } else { tokens.changed().await },
        };
    }
}

fn report<T>(attempt: Result<T, conclave_sdk::Error>, is_fatal: bool) -> Result<Option<T>, Error> {
    metrics::AUTHENTICATED.set(attempt.is_ok().into());
    match &attempt {
        Ok(_) => {
            metrics::LOGINS.increment();
            info!("authentication successful");
        }
        Err(error) if is_fatal => return Err(Error(format!("authentication failed: {error}"))),
        Err(error) => {
            metrics::LOGIN_FAILURES.increment();
            error!("authentication failed and will be retried: {error}");
        }
    }
    Ok(attempt.ok())
}
