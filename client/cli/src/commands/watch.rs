//! `conclave watch`.

use std::io::{ErrorKind, Write as _};
use std::time::Duration;

use clap::Args;
use conclave_sdk::WatchBatch;
use serde_json::{Value, json};

use super::monitor;
use crate::{Context, Failure, Format, Output, output, yaml};

#[derive(Debug, Args)]
pub(crate) struct Watch {
    /// Beginning of the paths to watch, as for `kv get` [default: all secrets]
    #[arg(value_name = "PREFIX")]
    prefix: Option<String>,
    /// Start after this revision instead of now
    #[arg(long, value_name = "REVISION")]
    after: Option<u64>,
    /// Epoch of that revision, to detect a recovery or restore
    #[arg(long, value_name = "EPOCH", requires = "after")]
    epoch: Option<u64>,
    /// Event types to show, such as kv-v2/data-*
    #[arg(long = "type", value_name = "GLOB", default_value = "*")]
    event_type: String,
}

impl Watch {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, prefix) = (context.format()?, self.prefix.as_deref().unwrap_or_default());
        let mut watch = context.client().await?.watch(prefix).event_type(&self.event_type);
        if let Some(revision) = self.after {
            watch = watch.after(revision);
        }
        if let Some(epoch) = self.epoch {
            watch = watch.epoch(epoch);
        }
        let mut batch = watch.next().await?;
        note(&format!("Watching after revision {} of epoch {}.", batch.revision, batch.epoch));
        loop {
            let text: String =
                records(&batch, prefix).map(|record| line(format, &record)).collect();
            match std::io::stdout().write_all(text.as_bytes()) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(Output::silent()),
                Err(error) => {
                    return Err(Failure::local(format!("cannot write the events: {error}")));
                }
            }
            batch = next(&mut watch).await?;
        }
    }
}

/// Once a watch has started, it outlasts any outage of the cluster.
async fn next(watch: &mut conclave_sdk::Watch) -> Result<WatchBatch, Failure> {
    loop {
        match watch.next().await {
            Err(error) if error.code().is_some_and(|code| code.http_status() >= 429) => {
                note(&format!("Reconnecting: {error}"));
                monitor::sleep(RECONNECT_PAUSE).await;
            }
            result => return Ok(result?),
        }
    }
}

fn records<'a>(batch: &'a WatchBatch, prefix: &'a str) -> impl Iterator<Item = Value> {
    let resync = batch.resync.then_some((batch.revision, "resync", "resync", prefix, 0));
    let events = batch.events.iter().map(|event| {
        (event.revision, &*event.event_type, &*event.operation, &*event.path, event.version)
    });
    resync.into_iter().chain(events).map(|(revision, event_type, operation, path, version)| {
        json!({
            "epoch": batch.epoch,
            "revision": revision,
            "type": event_type,
            "operation": operation,
            "path": path,
            "version": version,
        })
    })
}

fn line(format: Format, record: &Value) -> String {
    match format {
        Format::Json | Format::Raw => format!("{record}\n"),
        Format::Yaml => format!("---\n{}", yaml::document(record)),
        Format::Table => {
            let [revision, operation, version, path] = ["revision", "operation", "version", "path"]
                .map(|name| output::plain(&record[name]));
            format!("{revision:<8} {operation:<16} {version:<4} {path}\n")
        }
    }
}

fn note(text: &str) {
    let _ = writeln!(std::io::stderr(), "{text}");
}

const RECONNECT_PAUSE: Duration = Duration::from_secs(1);
