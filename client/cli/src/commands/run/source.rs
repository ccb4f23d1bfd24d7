//! Reads a command's values at the start, and again when they change.

use std::time::Duration;

use conclave_sdk::{Error, Watch};

use super::offline::{Offline, is_outage};
use super::plan::{Plan, Values};
use super::secrets::Secrets;
use crate::terminal::warn;
use crate::{Context, Failure};

pub(super) struct Source<'a> {
    pub(super) context: &'a Context,
    pub(super) plan: Plan,
    pub(super) secrets: Secrets,
    pub(super) offline: Option<Offline>,
}

impl Source<'_> {
    pub(super) async fn first(&mut self) -> Result<Values, Failure> {
        let mut values = match (self.read().await, &self.offline) {
            (Err(failure), Some(offline)) if is_outage(&failure) => offline.load(&failure)?,
            (result, _) => result?,
        };
        self.plan.apply_overrides(&mut values)?.iter().for_each(|warning| warn(warning));
        Ok(values)
    }

    /// Waits until the variables differ from `current`. A failure leaves the command running.
    #[expect(clippy::disallowed_methods, reason = "the CLI runs in real time")]
    pub(super) async fn changed(&mut self, current: &Values) -> Values {
        let (mut watch, mut has_warned) = (None, false);
        let mut paths = Vec::from_iter(current.paths.iter().cloned());
        loop {
            let limit = if has_warned { POLL_INTERVAL } else { REREAD_INTERVAL };
            let event = tokio::time::timeout(limit, self.event(&mut watch, &paths)).await;
            if let Ok(Err(_)) = event {
                // The token may not subscribe, or the node is down.
                watch = None;
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            let read = self.read().await;
            match read.and_then(|mut values| Ok((self.plan.apply_overrides(&mut values)?, values)))
            {
                Ok((warnings, values)) => {
                    if values.variables != current.variables {
                        warnings.iter().for_each(|warning| warn(warning));
                        return values;
                    }
                    (paths, has_warned) = (Vec::from_iter(values.paths), false);
                }
                Err(failure) => {
                    if !std::mem::replace(&mut has_warned, true) {
                        warn(&format!("{failure}; the command keeps its current values"));
                    }
                    if is_outage(&failure)
                        && let Ok(client) = self.context.client().await
                    {
                        self.secrets.reconnect(&client);
                        watch = None;
                    }
                }
            }
        }
    }

    /// Returns when one of `paths` may have changed, which includes the start of a subscription.
    async fn event(&self, watch: &mut Option<Watch>, paths: &[String]) -> Result<(), Error> {
        let Some(watch) = watch else {
            return watch.insert(self.secrets.client.watch("")).next().await.map(drop);
        };
        // A path can be written with `data/` or a namespace, so only its end is compared.
        let is_read =
            |path: &str| paths.iter().any(|it| it.rsplit('/').next() == path.rsplit('/').next());
        loop {
            let batch = watch.next().await?;
            if batch.resync || batch.events.iter().any(|event| is_read(&event.path)) {
                return Ok(());
            }
        }
    }

    async fn read(&mut self) -> Result<Values, Failure> {
        self.secrets.forget_kv();
        let result = Box::pin(self.plan.read(&mut self.secrets, self.offline.is_some())).await;
        match (&result, &self.offline) {
            (Ok(_), Some(_)) if !self.secrets.is_only_kv() => {
                return Err(Failure::local("-offline supports only KV secrets".into()));
            }
            (Ok(values), Some(offline)) => offline.save(values)?,
            (Err(failure @ (Failure::Api(_) | Failure::NoValue(_))), _) if !is_outage(failure) => {
                self.context.delete_offline_copies();
            }
            _ => {}
        }
        result
    }
}

/// Without a subscription, and after a failed read.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// A policy can allow a read and still withhold its events.
const REREAD_INTERVAL: Duration = Duration::from_secs(300);
