//! Follows the changes below a path, across lost connections and leader changes.
//!
//! Each watch has an HTTP/1.1 connection of its own. On the shared gRPC connection, watches that
//! are not read would use up the streams and the flow-control window that requests need.

use std::time::Duration;

use http::Method;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde::Deserialize;

use crate::connect::describe;
use crate::rest::Call;
use crate::{Client, Error, runtime};

/// A subscription to changes, returned by [`Client::watch`].
///
/// ```no_run
/// # async fn example(client: conclave_sdk::Client) -> Result<(), conclave_sdk::Error> {
/// let mut watch = client.watch("secret/app/");
/// watch.next().await?; // The watch has started: read the secrets now.
/// loop {
///     let batch = watch.next().await?;
///     if batch.resync { /* Read all secrets again. */ }
///     for event in batch.events {
///         println!("{} is at version {}", event.path, event.version);
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
#[must_use = "a watch starts with the first call of `next`"]
pub struct Watch {
    client: Client,
    prefix: String,
    event_type: String,
    after: Option<u64>,
    epoch: Option<u64>,
    lines: Option<Lines>,
    /// Connections in a row that delivered no more than their first batch.
    failures: u32,
}

/// The events of whole commits. The first batch of a connection and its heartbeats have none.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct WatchBatch {
    /// The epoch that `revision` belongs to.
    pub epoch: u64,
    /// All events up to this revision have been delivered.
    pub revision: u64,
    /// Events up to `revision` were lost. Read the watched secrets again; the watch continues.
    pub resync: bool,
    /// In commit order.
    pub events: Vec<WatchEvent>,
}

/// A committed change. It never contains a value.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct WatchEvent {
    /// The revision of its commit.
    pub revision: u64,
    /// Such as `kv-v2/data-write`.
    #[serde(rename = "type")]
    pub event_type: String,
    /// The mount and the secret's name; only the mount if that was disabled or moved.
    pub path: String,
    /// Such as `data-write`.
    pub operation: String,
    /// The secret's current version; 0 if it has none.
    pub version: u64,
}

impl Client {
    /// Watches the secrets whose path, as written for `conclave kv get`, starts with `prefix`.
    pub fn watch(&self, prefix: impl Into<String>) -> Watch {
        Watch {
            client: self.clone(),
            prefix: prefix.into(),
            event_type: "*".into(),
            after: None,
            epoch: None,
            lines: None,
            failures: 0,
        }
    }
}

impl Watch {
    /// Starts after this revision instead of now.
    pub fn after(self, revision: u64) -> Self {
        Self { after: Some(revision), lines: None, ..self }
    }

    /// Sets the epoch of that revision. A recovery or a restore into a new cluster reuses revisions.
    pub fn epoch(self, epoch: u64) -> Self {
        Self { epoch: Some(epoch), lines: None, ..self }
    }

    /// Selects event types by a glob, such as `kv-v2/data-*`.
    pub fn event_type(self, glob: impl Into<String>) -> Self {
        Self { event_type: glob.into(), lines: None, ..self }
    }

    /// Waits for the next batch, and reconnects to any node if necessary. It is cancel safe.
    ///
    /// # Errors
    /// As a read. Calling it again resumes without a gap.
    pub async fn next(&mut self) -> Result<WatchBatch, Error> {
        loop {
            let is_established = self.lines.is_some();
            if !is_established {
                self.lines = Some(Box::pin(self.connect()).await?);
            }
            match self.lines.as_mut().expect("connected above").next().await {
                Ok(batch) => {
                    (self.after, self.epoch) = (Some(batch.revision), Some(batch.epoch));
                    // The caller now reads what has changed, perhaps from a replica that is behind.
                    if !is_established || batch.resync || !batch.events.is_empty() {
                        self.client.shared.last_write.raise(batch.revision);
                    }
                    if is_established {
                        self.failures = 0;
                    }
                    return Ok(batch);
                }
                // A lasting cause, such as a revoked token, also fails the next connection.
                Err(message) => {
                    (self.lines, self.failures) = (None, self.failures + 1);
                    if self.failures >= FAILURES_MAX {
                        let attempts = std::mem::take(&mut self.failures);
                        return Err(Error::Unreachable { attempts, message });
                    }
                    runtime::sleep(RECONNECT_PAUSE * self.failures).await;
                }
            }
        }
    }

    async fn connect(&self) -> Result<Lines, Error> {
        let path = format!("sys/events/subscribe/{}", self.event_type);
        let body = self.client.send_read(|channel| {
            let mut call = Call::new(Method::GET, &path, self.client.request(()).into_parts().0);
            call.query.insert("prefix".into(), self.prefix.clone());
            for (name, number) in [("after", self.after), ("epoch", self.epoch)] {
                call.query.extend(number.map(|number| (name.into(), number.to_string())));
            }
            async move { Ok(tonic::Response::new(channel.rest.send(call).await?.into_body())) }
        });
        Ok(Lines { body: body.await?, buffer: Vec::new(), deadline: runtime::now() + SILENCE_MAX })
    }
}

/// One response, as lines of JSON.
#[derive(Debug)]
struct Lines {
    body: Incoming,
    buffer: Vec<u8>,
    /// When the node is presumed dead. It is kept here so that cancelling a wait does not reset it.
    deadline: std::time::Instant,
}

#[derive(Deserialize)]
struct End {
    errors: Vec<String>,
}

impl Lines {
    async fn next(&mut self) -> Result<WatchBatch, String> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line = self.buffer.drain(..=end);
                return serde_json::from_slice(line.as_slice()).map_err(|_| {
                    let end = serde_json::from_slice::<End>(line.as_slice());
                    end.map_or("the response is not an event stream".into(), |end| {
                        end.errors.concat()
                    })
                });
            }
            let limit = self.deadline.saturating_duration_since(runtime::now());
            let frame =
                runtime::within(limit, self.body.frame()).await.ok_or("no heartbeat arrived")?;
            let frame = frame.ok_or("the stream was closed")?.map_err(|error| describe(&error))?;
            self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default());
            self.deadline = runtime::now() + SILENCE_MAX;
        }
    }
}

/// Three missed heartbeats.
const SILENCE_MAX: Duration = Duration::from_secs(10);
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);
const FAILURES_MAX: u32 = 8;
