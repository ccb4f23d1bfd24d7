//! Items for the other crates of this workspace. They are outside the compatibility promise.

use conclave_routes::safeguards;

pub use crate::recovery::{Restore, Restored, restore};
use crate::{Client, Error, ErrorCode};

/// Whether the cluster's setting `safeguards` is on. A server without that setting refuses the
/// request or does not know it.
pub async fn has_safeguards(client: &Client) -> Result<bool, Error> {
    match client.logical().call_typed(&safeguards::STATUS.call(&[], &())).await {
        Ok(status) => Ok(status.enabled),
        Err(error) => match error.code() {
            Some(ErrorCode::PermissionDenied | ErrorCode::NotFound) => Ok(false),
            _ => Err(error),
        },
    }
}
