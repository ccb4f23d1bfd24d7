//! The register workload with watchers. A watcher resumes on the next node when its stream fails,
//! and now and then without cause.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use anyhow::{Context, ensure};
use futures::future::join_all;
use http_body_util::BodyExt;
use hyper::StatusCode;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};

use super::driver::{Driver, Generator};
use super::kv::Kv;
use crate::http::NodeClient;
use crate::matrix::client::{Client, Connection, Failure, configure};
use crate::matrix::testbed::{RECOVERY_MAX, poll};
use crate::{task, time};

pub(super) struct Watch<'a> {
    registers: Kv,
    watchers: RefCell<Vec<Watcher<'a>>>,
}

struct Watcher<'a> {
    client: Client<'a>,
    nodes: &'a [NodeClient],
    stream: Option<Stream>,
    /// The query parameters that resume after the last batch.
    cursor: String,
}

impl<'a> Watch<'a> {
    pub(super) fn new(driver: &'a Driver<'a>) -> Self {
        let watcher =
            |client| Watcher { client, nodes: &driver.nodes, stream: None, cursor: String::new() };
        Self {
            registers: Kv::registers(),
            watchers: RefCell::new(driver.clients(2).map(watcher).collect()),
        }
    }
}

impl Generator for Watch<'_> {
    async fn set_up(&self, root: &NodeClient) -> anyhow::Result<()> {
        // Waits for the feature level after an upgrade.
        poll(RECOVERY_MAX, "the watch feature", async || Stream::open(root, "").await.ok()).await?;
        for mut watcher in self.watchers.take() {
            poll(RECOVERY_MAX, "a subscription", async || watcher.next_batch().await).await?;
            self.watchers.borrow_mut().push(watcher);
        }
        Ok(())
    }

    async fn write(&self, client: &mut Client<'_>) -> Option<usize> {
        self.registers.write(client).await
    }

    async fn read(&self, client: &mut Client<'_>, key: usize) -> Option<()> {
        self.registers.read(client, key).await
    }

    fn keys(&self) -> Vec<usize> {
        self.registers.keys()
    }

    async fn observe(&self, stopped: &Cell<bool>) {
        let watchers = self.watchers.take().into_iter().map(async |mut watcher| {
            while !stopped.get() {
                watcher.next_batch().await;
            }
            watcher
        });
        self.watchers.replace(join_all(watchers).await);
    }

    /// Writes a marker, and lets every watcher catch up to it.
    async fn finish(&self, client: &mut Client<'_>) -> anyhow::Result<()> {
        configure(&client.http.root, "secret/data/0/end", json!({"data": {"n": 0}})).await?;
        let has_marker = |batch: Value| {
            batch["events"].as_array().into_iter().flatten().any(|e| e["path"] == "secret/0/end")
        };
        for mut watcher in self.watchers.take() {
            let drained = async { while !watcher.next_batch().await.is_some_and(has_marker) {} };
            time::timeout(RECOVERY_MAX, "a watcher to catch up", Box::pin(drained)).await?;
        }
        Ok(())
    }
}

impl Watcher<'_> {
    async fn next_batch(&mut self) -> Option<Value> {
        let root = &self.nodes[self.client.node];
        let receive = Box::pin(async {
            let stream = match &mut self.stream {
                Some(stream) => stream,
                closed => closed.insert(Stream::open(root, &self.cursor).await?),
            };
            stream.next_batch().await
        });
        let receive = async |_: &mut Connection| {
            let batch = time::timeout(SILENCE_MAX, "a batch", receive).await.flatten();
            batch.map_err(|error| {
                let invalid = error.is::<serde_json::Error>();
                match error.downcast_ref::<StatusCode>().map(StatusCode::as_u16) {
                    None | Some(429 | 501 | 503 | 507) if !invalid => {
                        Failure::Refused(format!("{error:#}"))
                    }
                    _ => Failure::Unexpected(error),
                }
            })
        };
        let batch = self.client.invoke("poll", None, Value::Null, receive).await;
        if let Some(batch) = &batch {
            self.cursor = format!("&after={}&epoch={}", batch["revision"], batch["epoch"]);
        }
        if batch.is_none() || self.client.random.below(BATCHES_PER_STREAM) == 0 {
            self.stream = None;
            self.client.node = (self.client.node + 1) % self.nodes.len();
        }
        batch
    }
}

/// A response with one batch of events per line.
struct Stream {
    body: Incoming,
    buffer: Vec<u8>,
}

impl Stream {
    async fn open(root: &NodeClient, cursor: &str) -> anyhow::Result<Self> {
        let socket = TokioIo::new(root.session().await?.into_stream());
        let (mut sender, connection) = hyper::client::conn::http1::handshake(socket).await?;
        task::spawn(connection);
        let request =
            hyper::Request::get(format!("/v1/sys/events/subscribe/*?prefix=secret/0/{cursor}"))
                .header("Host", "node")
                .header("X-Vault-Token", &root.token)
                .body(String::new())?;
        let response = sender.send_request(request).await?;
        ensure!(response.status().is_success(), response.status());
        Ok(Self { body: response.into_body(), buffer: Vec::new() })
    }

    async fn next_batch(&mut self) -> anyhow::Result<Value> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let batch: Value = serde_json::from_slice(self.buffer.drain(..=end).as_slice())?;
                ensure!(batch["errors"].is_null(), "{batch}");
                return Ok(batch);
            }
            let frame = self.body.frame().await.context("the stream ended")??;
            self.buffer.extend(frame.into_data().unwrap_or_default());
        }
    }
}

/// A node sends a batch at least every three seconds.
const SILENCE_MAX: Duration = Duration::from_secs(4);
const BATCHES_PER_STREAM: usize = 100;
