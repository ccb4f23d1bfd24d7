//! Re-exports the peer transport, with a `join` that sends this version's feature level.

pub use conclave_peer::*;
use conclave_proto::v1;

/// Requests admission to a cluster.
///
/// # Errors
/// As [`conclave_peer::join()`].
pub async fn join(params: &JoinParams) -> Result<v1::JoinReply, JoinError> {
    conclave_peer::join(params, conclave_core::FEATURE_LEVEL).await
}
