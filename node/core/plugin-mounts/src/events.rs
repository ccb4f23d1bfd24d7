//! Adds a plugin's events to the change history.
//!
//! A plugin sends an event after its write is committed, so the two cannot be atomic. Events are
//! therefore committed in the background, in order and in batches.

use std::sync::Arc;

use bytes::Bytes;
use conclave_kernel::{Error, Kernel, events};
use conclave_mount::path::PATH_BYTES_MAX;
use conclave_mount::{Event, Storage};
use conclave_plugin::json::from_struct;
use futures::channel::mpsc;
use futures::lock::Mutex;
use futures::{SinkExt, StreamExt};
use serde_json::Value;

use crate::scope::Scope;
use crate::wire;

/// The most events in a commit, and in the queue. A plugin waits while the queue is full.
const BATCH_MAX: usize = 64;

/// A commit must write a row to carry events.
const EVENT_ROW: &str = "event";

/// One backend's queue of events.
pub(crate) struct Events(Mutex<mpsc::Sender<Change>>);

struct Change {
    kind: String,
    path: String,
    version: u64,
}

impl Events {
    /// Starts a task that commits events until the queue is dropped.
    pub(crate) fn start(kernel: &Kernel, scope: Arc<Scope>) -> Self {
        let (sender, receiver) = mpsc::channel(BATCH_MAX);
        let task = async move {
            let mut batches = receiver.ready_chunks(BATCH_MAX);
            while let Some(batch) = batches.next().await {
                if let Err(error) = commit(&scope, &batch).await {
                    tracing::warn!(mount = scope.mount.path, %error, "a plugin's events were lost");
                }
            }
        };
        kernel.ports.spawn.spawn_contained("plugin-events", Box::pin(task));
        Self(Mutex::new(sender))
    }

    pub(crate) async fn send(&self, event: wire::Event) -> Result<(), Error> {
        let metadata = from_struct(event.body.and_then(|body| body.metadata).unwrap_or_default());
        let text = |name: &str| metadata.get(name).and_then(Value::as_str);
        let path = text("path").or(text("data_path")).unwrap_or_default().to_owned();
        if path.len().max(event.kind.len()) > PATH_BYTES_MAX {
            return Err(Error::invalid(format!(
                "an event's type or path exceeds {PATH_BYTES_MAX} bytes"
            )));
        }
        let version = text("current_version").and_then(|text| text.parse().ok()).unwrap_or(0);
        let sent = self.0.lock().await.send(Change { kind: event.kind, path, version }).await;
        sent.map_err(|_| Error::internal("the event queue is closed"))
    }
}

impl Change {
    fn event(&self) -> Event<'_> {
        // The events of KV version 2 name the secret, as those of the built-in engine do.
        let slash = self.path.find('/').filter(|_| self.kind.starts_with("kv-v2/"));
        let (route, name) = self.path.split_at(slash.map_or(0, |index| index + 1));
        let data_route = if route.is_empty() { "" } else { "data/" };
        Event { event_type: &self.kind, name, route, data_route, version: self.version }
    }
}

async fn commit(scope: &Scope, batch: &[Change]) -> Result<(), Error> {
    let kernel = scope.kernel()?;
    let written = scope.write(|tx| {
        for change in batch {
            events::emit(&kernel, tx, &scope.mount.path, change.event())?;
        }
        scope.rows(tx).put(EVENT_ROW, Bytes::new())
    });
    written.await
}
