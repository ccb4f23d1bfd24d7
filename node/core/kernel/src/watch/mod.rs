//! Watch: ordered, gap-free change notifications on any node.
//!
//! A write carries its events, encrypted, in its own log entry (`events`), and the state machine
//! keeps the most recent ones. One task per node decrypts new events and queues them for the
//! watchers of their prefix (`hub.rs`). A watcher that starts in the past or overflows its queue
//! reads the history itself, so it delays nobody (`watcher.rs`).

mod hub;
mod watcher;

use std::sync::Arc;

use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};

use conclave_mount::effects::SHOWS;

use crate::endpoint::{Context, Endpoint, get};
use crate::events::WatchEvent;
use crate::quotas::Quotas;
use crate::{Error, ErrorCode, Kernel, Request, Response, errors, pipeline, routing};
use watcher::Watcher;

#[doc(hidden)]
#[expect(deprecated, reason = "a released path")]
pub use crate::deprecated::{subscribe, subscribe_with_quotas};
pub use hub::Hub;

/// The batches of a watch. It ends only after an error.
pub type WatchStream = BoxStream<'static, Result<WatchBatch, Error>>;

/// The events of whole commits. The first batch of a watch and its heartbeats have none.
pub struct WatchBatch {
    /// The epoch that `revision` belongs to.
    pub epoch: u64,
    /// All events up to this revision have been delivered.
    pub revision: u64,
    /// Events up to `revision` were lost, so the client must read its secrets again.
    pub resync: bool,
    /// The events, in commit order.
    pub events: Vec<Arc<WatchEvent>>,
}

/// The route of `sys/events/subscribe`.
pub fn routes() -> Vec<Endpoint> {
    vec![
        get("sys/events/subscribe/*type", "Stream the changes to secrets.", refuse_unary)
            .does(SHOWS)
            .streams(),
    ]
}

/// Authorizes and audits a request for `sys/events/subscribe/TYPE`, and starts its stream. The
/// stream does not keep the kernel alive after the node seals.
///
/// # Errors
/// Any error of a read request. `Busy` if this node has too many watchers, or the prefix names a
/// child namespace whose rate quota is exceeded.
pub async fn start(
    kernel: &Arc<Kernel>,
    hub: &Arc<Hub>,
    quotas: &Quotas,
    mut request: Request,
) -> Result<WatchStream, Error> {
    let named = request.namespace.clone();
    let child = descend(kernel, &mut request).await?;
    if !child.is_empty() {
        quotas.charge_moved(kernel, &named, &request)?;
    }
    let request = Arc::new(request);
    let admitted = pipeline::admit(kernel, &request).await?;
    let stream = Watcher::start(kernel, hub, request.clone());
    let outcome = stream.as_ref().map(|_| Response::empty()).map_err(Error::clone);
    admitted.conclude(&request, outcome).await?;
    if child.is_empty() {
        return stream;
    }
    let qualify = move |mut batch: WatchBatch| {
        for event in batch.events.iter_mut().map(Arc::make_mut) {
            let WatchEvent { path, api_path, data_path, mount_path, .. } = event;
            for path in [path, api_path, data_path, mount_path] {
                path.insert_str(0, &child);
            }
        }
        batch
    };
    Ok(stream?.map_ok(qualify).boxed())
}

/// Moves the request to the child namespace that its prefix begins with, and returns that path.
async fn descend(kernel: &Kernel, request: &mut Request) -> Result<String, Error> {
    let Some(prefix) = request.query.get_mut("prefix") else { return Ok(String::new()) };
    // Refresh the cached namespace table, which may lack a namespace that was just created.
    kernel.barrier.ledger().read_barrier().await.map_err(errors::from_ledger)?;
    kernel.namespaces.at(&mut kernel.transaction())?;
    let path = prefix.trim_start_matches('/').to_owned();
    let (child, rest) = path.split_at(routing::namespace_bytes(kernel, &request.namespace, &path));
    if !child.is_empty() {
        request.namespace = routing::check_name(&request.namespace)? + child;
        rest.clone_into(prefix);
    }
    Ok(child.to_owned())
}

fn refuse_unary(_: &mut Context<'_>) -> Result<Response, Error> {
    let message = "events are a stream; use `conclave watch`, a WebSocket or the Watch service";
    Err(Error::new(ErrorCode::UnsupportedOperation, message))
}
