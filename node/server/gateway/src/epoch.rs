//! The headers with which a client avoids a cluster that a promotion or recovery has replaced.

use bytes::Bytes;
use conclave_proto::ErrorCode;
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::Service;
use crate::error::ApiError;

/// How a node's epoch compares with the newest that a client has seen.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum EpochVerdict {
    /// The node may serve the client.
    Current,
    /// The client should forget this epoch, which does not apply to the cluster.
    Void(HeaderValue),
    /// The client has used a successor of this node's cluster.
    Replaced,
}

/// Refuses a client that has seen a newer epoch. Returns its epoch if that is void.
pub(crate) fn check(
    service: &dyn Service,
    request: &HeaderMap,
) -> Result<Option<HeaderValue>, ApiError> {
    let Some(seen) = request.get(&EPOCH) else { return Ok(None) };
    match service.check_epoch(seen) {
        EpochVerdict::Current => Ok(None),
        EpochVerdict::Void(epoch) => Ok(Some(epoch)),
        // The code makes clients try another node.
        EpochVerdict::Replaced => Err(ApiError {
            data: Some(Bytes::from_static(br#"{"older_epoch":true}"#)),
            ..ApiError::new(ErrorCode::Quarantined, REPLACED)
        }),
    }
}

pub(crate) fn add_headers(service: &dyn Service, void: Option<HeaderValue>, to: &mut HeaderMap) {
    if let Some(epoch) = service.epoch() {
        to.insert(&EPOCH, epoch);
        if service.has_rival() {
            to.insert(RIVAL, HeaderValue::from_static("true"));
        }
    }
    if let Some(void) = void {
        to.insert(VOID, void);
    }
}

static EPOCH: HeaderName = HeaderName::from_static("x-conclave-epoch");
const VOID: &str = "x-conclave-epoch-void";
const RIVAL: &str = "x-conclave-rival";
const REPLACED: &str = "nothing was executed: this node is in an older epoch than the client has \
                        seen, so the cluster was promoted or recovered without it; use a node of \
                        the new cluster";
