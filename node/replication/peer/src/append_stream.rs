//! The client's end of an append stream, which times out when it makes no progress.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use conclave_ports::{Clock, Ports};
use conclave_proto::v1;
use conclave_proto::v1::peer_client::PeerClient;
use conclave_raft::PeerError;
use futures::future::{BoxFuture, Either, select};
use futures::stream::BoxStream;
use futures::{FutureExt as _, Stream, StreamExt as _};
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};

use crate::client::client;
use crate::failure::Failure;
use crate::liveness::Receipts;
use crate::reused_stream::ReplyStream;

pub(crate) async fn open_append(
    node_id: u64,
    channel: Channel,
    receipts: Receipts,
    requests: BoxStream<'static, v1::AppendRequest>,
    ports: Ports,
) -> Result<ReplyStream<v1::AppendReply>, PeerError> {
    let sent = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&sent);
    let counted = requests
        .inspect(move |_| {
            counter.fetch_add(1, Ordering::Relaxed);
        })
        .boxed();
    let opened = send_append(client(channel), counted);
    let replies = match ports.within(REPLY_TIMEOUT, opened).await {
        Ok(Ok(response)) => response.into_inner(),
        Ok(Err(status)) => return Err(Failure::Status(status).into_peer_error(node_id)),
        Err(_) => return Err(Failure::TimedOut.into_peer_error(node_id)),
    };
    let replies =
        Replies { node_id, replies, sent, received: 0, receipts, watch: None, clock: ports.clock };
    Ok(futures::stream::unfold(Some(replies), next_reply).boxed())
}

/// Opens an append stream. The function is generic and boxes its future, because rustc cannot prove
/// `Send` for a future that holds a `dyn Stream` across tonic's call.
fn send_append<S>(
    mut client: PeerClient<Channel>,
    requests: S,
) -> BoxFuture<'static, Result<Response<Streaming<v1::AppendReply>>, Status>>
where
    S: Stream<Item = v1::AppendRequest> + Send + 'static,
{
    async move { client.append(requests).await }.boxed()
}

/// The replies of an append stream. An idle stream never times out, but while requests are
/// outstanding, a reply or a receipt for their bytes must arrive within [`REPLY_TIMEOUT`].
struct Replies {
    node_id: u64,
    replies: Streaming<v1::AppendReply>,
    sent: Arc<AtomicU64>,
    received: u64,
    receipts: Receipts,
    watch: Option<Watch>,
    clock: Arc<dyn Clock>,
}

/// A `REPLY_TIMEOUT` timer, with the stream's progress when it was started.
struct Watch {
    timer: BoxFuture<'static, ()>,
    progress: u64,
    due: bool,
}

impl Replies {
    async fn next(&mut self) -> Option<Result<v1::AppendReply, PeerError>> {
        loop {
            let mut watch = self.watch.take().unwrap_or_else(|| self.set_watch());
            let received = match select(self.replies.next(), &mut watch.timer).await {
                Either::Left((received, _)) => Some(received.transpose()),
                Either::Right(_) => None,
            };
            match received {
                Some(received) => {
                    self.watch = Some(watch);
                    self.received += 1;
                    let node_id = self.node_id;
                    return received
                        .map_err(|status| Failure::Status(status).into_peer_error(node_id))
                        .transpose();
                }
                None if watch.due && watch.progress == self.progress() => {
                    return Some(Err(PeerError::Unreachable {
                        node_id: self.node_id,
                        reason: "timed out waiting for its acknowledgements".to_owned(),
                    }));
                }
                None => {}
            }
        }
    }

    fn progress(&self) -> u64 {
        self.received + self.receipts.count()
    }

    fn set_watch(&self) -> Watch {
        Watch {
            timer: self.clock.sleep(REPLY_TIMEOUT),
            progress: self.progress(),
            due: self.sent.load(Ordering::Relaxed) > self.received,
        }
    }
}

/// Yields the next reply, and ends the stream after the first error.
async fn next_reply(
    replies: Option<Replies>,
) -> Option<(Result<v1::AppendReply, PeerError>, Option<Replies>)> {
    let mut replies = replies?;
    match replies.next().await? {
        Ok(reply) => Some((Ok(reply), Some(replies))),
        Err(error) => Some((Err(error), None)),
    }
}

/// The timeout of a stream's next reply, longer than any stall of a healthy follower's disk.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
