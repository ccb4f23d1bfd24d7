//! Starts the configured components and decides when the process exits.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use conclave_sdk::{Client, ConnectOptions, Operation, TokenSource};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use sd_notify::NotifyState;
use tokio::sync::{Notify, watch};
use tracing::{info, warn};

use crate::child::{Signals, termination};
use crate::dependency::Dependencies;
use crate::files::{self, Attributes, Transient};
use crate::{Config, Error, time};

/// Runs the agent or proxy against `cluster`, and returns the process's exit code.
///
/// It installs the process's logger and signal handlers, so call it once.
pub async fn run(
    config: Config,
    mut cluster: conclave_sdk::Config,
    options: ConnectOptions,
) -> Result<u8, Error> {
    config.log.install()?;
    config.warnings.iter().for_each(|warning| warn!("{warning}"));
    let mut signals =
        Signals::listen().map_err(|error| Error(format!("cannot handle signals: {error}")))?;
    let namespace = cluster.namespace.clone();
    (cluster.discover, cluster.request_ids) = (config.discover, true);
    let client = Client::connect_with(cluster, options).await?;

    // Nothing below yields until all sockets are bound, so a bad address spends no credential.
    let once = config.exit_after_auth && config.auto_auth.is_some();
    let revokes = !once && config.auto_auth.as_ref().is_some_and(|auth| auth.revoke_on_exit);
    let (tokens, login) = config.auto_auth.map(|auth| auth.start(&client, once)).unzip();
    let tokens = tokens.flatten();
    let quit = Arc::new(Notify::new());
    let mut listeners = config.proxy.start(&client, namespace, tokens.clone(), &quit)?;
    let (variables, environment) = watch::channel(None);
    let mut jobs = FuturesUnordered::from_iter(login);
    let dependencies = tokens.clone().map(|it| Dependencies::new(it, config.templates.schedule));
    let dependencies = dependencies.map(|it| if once { it } else { it.watching() });
    if let (Some(tokens), Some(dependencies)) = (&tokens, &dependencies) {
        listeners.extend(config.docker.map(|docker| docker.start(tokens.clone())).transpose()?);
        jobs.push(config.templates.run(dependencies.clone(), &variables, once).boxed_local());
    }
    let _pid_file = config.pid_file.map(write_pid).transpose()?;
    let _ = sd_notify::notify(&[NotifyState::Ready]);

    let exits_when_done = once && config.exec.is_none();
    let work = async move {
        while jobs.next().await.transpose()?.is_some() {}
        if exits_when_done { Ok(()) } else { pending().await }
    };
    let stop = async {
        tokio::select! {
            outcome = work => outcome,
            () = quit.notified() => Ok(()),
        }
    };
    let reload = || {
        listeners.iter().for_each(|listener| listener.reload());
        dependencies.iter().for_each(|dependencies| dependencies.refresh(|_| true));
    };
    let outcome = match config.exec {
        Some(exec) => exec.supervise(environment, &mut signals, stop).await,
        None => tokio::select! {
            outcome = stop => outcome.map(|()| 0),
            () = termination(&mut signals, reload) => Ok(u8::from(once)),
        },
    };
    let _ = sd_notify::notify(&[NotifyState::Stopping]);
    futures::future::join_all(listeners.into_iter().map(|listener| listener.close())).await;
    if let Some(tokens) = tokens.filter(|_| revokes) {
        revoke(&tokens).await;
    }
    outcome
}

fn write_pid(path: std::path::PathBuf) -> Result<Transient, Error> {
    files::write(&path, std::process::id().to_string().as_bytes(), Attributes::default())
        .map_err(Error::file("write", &path))?;
    Ok(Transient(path))
}

async fn revoke(tokens: &TokenSource) {
    let revocation = async {
        tokens
            .client()
            .await?
            .logical()
            .call(Operation::Write, "auth/token/revoke-self", None)
            .await
    };
    match time::within(REVOCATION_TIME_MAX, Box::pin(revocation)).await {
        Some(Ok(_)) => info!("revoked the token"),
        Some(Err(error)) => warn!("cannot revoke the token: {error}"),
        None => warn!("cannot revoke the token: the request timed out"),
    }
}

const REVOCATION_TIME_MAX: Duration = Duration::from_secs(10);
