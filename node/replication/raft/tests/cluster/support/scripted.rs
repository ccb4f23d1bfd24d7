//! A fake transport for tests of a single node.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use conclave_proto::v1;
use conclave_raft::{PeerError, PeerTransport, Target};
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;

/// A peer's successive handshake replies, with `None` for unreachable. The last one repeats.
pub(crate) type Script = Vec<Option<v1::GreetReply>>;

/// A transport that replays scripted handshake replies. All other RPCs fail as unreachable.
#[derive(Clone, Default)]
pub(crate) struct ScriptedTransport {
    scripts: Arc<Mutex<BTreeMap<u64, Script>>>,
    pub(crate) calls: Arc<Mutex<Vec<(u64, v1::GreetRequest)>>>,
}

impl ScriptedTransport {
    /// A transport on which peers 2 and 3 follow these scripts.
    pub(crate) fn new(two: Script, three: Script) -> Self {
        let scripts = Arc::new(Mutex::new(BTreeMap::from([(2, two), (3, three)])));
        Self { scripts, calls: Arc::default() }
    }
}

fn unreachable<T: Send + 'static>(target: &Target) -> BoxFuture<'static, Result<T, PeerError>> {
    let (node_id, reason) = (target.node_id, "it is down".to_owned());
    std::future::ready(Err(PeerError::Unreachable { node_id, reason })).boxed()
}

impl PeerTransport for ScriptedTransport {
    fn append(
        &self,
        target: &Target,
        _: BoxStream<'static, v1::AppendRequest>,
    ) -> BoxFuture<'static, Result<BoxStream<'static, Result<v1::AppendReply, PeerError>>, PeerError>>
    {
        unreachable(target)
    }

    fn vote(
        &self,
        target: &Target,
        _: v1::VoteRequest,
    ) -> BoxFuture<'static, Result<v1::VoteReply, PeerError>> {
        unreachable(target)
    }

    fn snapshot(
        &self,
        target: &Target,
        _: BoxStream<'static, v1::SnapshotPart>,
    ) -> BoxFuture<'static, Result<v1::SnapshotReply, PeerError>> {
        unreachable(target)
    }

    fn transfer(
        &self,
        target: &Target,
        _: v1::TransferRequest,
    ) -> BoxFuture<'static, Result<v1::TransferReply, PeerError>> {
        unreachable(target)
    }

    fn read_index(
        &self,
        target: &Target,
        _: v1::ReadIndexRequest,
    ) -> BoxFuture<'static, Result<v1::ReadIndexReply, PeerError>> {
        unreachable(target)
    }

    fn greet(
        &self,
        target: &Target,
        request: v1::GreetRequest,
    ) -> BoxFuture<'static, Result<v1::GreetReply, PeerError>> {
        self.calls.lock().expect("one thread").push((target.node_id, request));
        let mut scripts = self.scripts.lock().expect("one thread");
        let script = scripts.entry(target.node_id).or_default();
        let first = script.first().copied().flatten();
        if script.len() > 1 {
            script.remove(0);
        }
        match first {
            Some(reply) => std::future::ready(Ok(reply)).boxed(),
            None => unreachable(target),
        }
    }

    fn status(
        &self,
        target: &Target,
        _: v1::StatusRequest,
    ) -> BoxFuture<'static, Result<v1::StatusReply, PeerError>> {
        unreachable(target)
    }
}
