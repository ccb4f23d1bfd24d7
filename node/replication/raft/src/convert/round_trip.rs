//! Converts a peer message to openraft's type and back. `None` means that it was rejected.

use conclave_proto::v1;
use openraft::impls::TokioRuntime;

use super::{decode, encode};

type Config = crate::types::TypeConfig<TokioRuntime>;

/// Round-trips an append request, with its vote, entries and memberships.
pub fn append_request(message: v1::AppendRequest) -> Option<v1::AppendRequest> {
    let from = message.from;
    Some(encode::append_request::<Config>(from, &decode::append_request(message).ok()?))
}

/// Round-trips the response to an append request.
pub fn append_reply(message: v1::AppendReply) -> Option<v1::AppendReply> {
    Some(encode::append_reply::<Config>(&decode::append_reply(&message).ok()?))
}
