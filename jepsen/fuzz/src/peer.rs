//! The target for messages from other nodes.

use std::fmt::Debug;
use std::sync::Arc;

use conclave_raft::round_trip;
use conclave_store::disk::MemoryDisk;
use conclave_store::snapshot::SnapshotStore;
use prost::Message;

/// The first byte selects an append request, its response, a snapshot stream or a join token.
pub fn peer_message(input: &[u8]) -> Option<()> {
    match input.split_first()? {
        (b'a', message) => is_stable(message, round_trip::append_request),
        (b'r', message) => is_stable(message, round_trip::append_reply),
        (b's', messages) => snapshot(messages),
        (_, token) => conclave_peer::JoinToken::decode(str::from_utf8(token).ok()?).ok().map(drop),
    }
}

/// A message that one node accepts and sends on reaches the next node unchanged.
fn is_stable<M>(input: &[u8], round_trip: fn(M) -> Option<M>) -> Option<()>
where
    M: Message + Default + Clone + PartialEq + Debug,
{
    let accepted = round_trip(M::decode(input).ok()?)?;
    assert_eq!(round_trip(accepted.clone()), Some(accepted));
    Some(())
}

/// A snapshot that is accepted can be read to its end.
fn snapshot(mut input: &[u8]) -> Option<()> {
    let store = SnapshotStore::open(Arc::new(MemoryDisk::new())).expect("an empty store opens");
    let mut receiver = store.receive(Message::decode_length_delimited(&mut input).ok()?).ok()?;
    while !input.is_empty() {
        receiver.push(Message::decode_length_delimited(&mut input).ok()?).ok()?;
    }
    let mut reader = receiver.finish().ok()?;
    while reader.next_chunk().expect("an accepted snapshot is readable").is_some() {}
    Some(())
}
