//! The peer transport, bound to this version's feature level.

pub use conclave_peer::*;
use conclave_proto::v1;

/// Joins a cluster.
///
/// # Errors
/// Requests admission to a cluster; see [`conclave_peer::join()`].
pub async fn join(params: &JoinParams) -> Result<v1::JoinReply, JoinError> {
    conclave_peer::join(params, conclave_core::FEATURE_LEVEL).await
}
