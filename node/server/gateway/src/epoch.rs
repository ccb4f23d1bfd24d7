//! The headers with which a client avoids a cluster that a promotion or recovery has replaced.

use conclave_proto::ErrorCode;
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::Service;
use crate::error::ApiError;

/// How a node's epoch compares with the newest that a client has seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum EpochVerdict {
    /// The node may serve the client.
    Current,
    /// The client's epoch does not apply to this cluster, and the client should forget it.
    Void,
    /// The client has used a successor of this node's cluster.
    Replaced,
}

/// Refuses a client that has seen a newer epoch. Returns its header if that is void.
pub(crate) fn check(
    service: &dyn Service,
    request: &HeaderMap,
) -> Result<Option<HeaderValue>, ApiError> {
    let Some(seen) = request.get(&EPOCH) else { return Ok(None) };
    match service.check_epoch(seen) {
        EpochVerdict::Current => Ok(None),
        EpochVerdict::Void => Ok(Some(seen.clone())),
        // The code makes clients try another node.
        EpochVerdict::Replaced => Err(ApiError::new(ErrorCode::Quarantined, REPLACED)),
    }
}

pub(crate) fn add_headers(service: &dyn Service, void: Option<HeaderValue>, to: &mut HeaderMap) {
    if let Some(epoch) = service.epoch() {
        to.insert(&EPOCH, epoch);
    }
    if let Some(void) = void {
        to.insert(VOID, void);
    }
}

static EPOCH: HeaderName = HeaderName::from_static("x-conclave-epoch");
const VOID: &str = "x-conclave-epoch-void";
const REPLACED: &str = "nothing was executed: this node is in an older epoch than the client has \
                        seen, so the cluster was promoted or recovered without it; use a node of \
                        the new cluster";
