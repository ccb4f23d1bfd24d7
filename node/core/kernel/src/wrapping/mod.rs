//! Response wrapping: the caller gets a single-use token instead of the response.
//!
//! ```text
//! tokens/<hash>                       the wrapping token: an orphan with one use
//! cubbyhole tokens/<hash>/response    {"response": "<the HTTP response body>"}
//! ```
//!
//! The request's own log entry writes both. The entry that uses the token deletes the response, so
//! exactly one caller receives it. A tombstone remains until the token expires: a second use gets
//! the same error as an unknown token, and raises an alarm.

mod envelope;
mod unwrap;
mod wrap;

use bytes::Bytes;
use conclave_barrier::Transaction;

use crate::canonical::CanonicalPath;
use crate::routing::Target;
use crate::{Error, Kernel, Operation, mounts, request, rows};

pub use unwrap::{WrappingToken, not_valid};
pub(crate) use unwrap::{hash_in, map_unwrap_error};
pub(crate) use wrap::{check_target, placeholder, wrap_if_requested, wrap_with};
pub use wrap::{rewrap, wrap_data};

/// The route that wraps client-supplied data.
const WRAP_PATH: &str = "sys/wrapping/wrap";

/// Runs an operation on `cubbyhole/response` of the token with this hash.
async fn cubbyhole(
    kernel: &Kernel,
    hash: &[u8; 32],
    operation: Operation,
    body: Bytes,
    tx: &mut Transaction,
) -> Result<conclave_mount::Response, Error> {
    let path = CanonicalPath::new("cubbyhole/response", operation)?;
    let mounts = kernel.mounts.at(tx)?;
    let target = Target::find(kernel, &mounts, &path, operation)?;
    let Target::Mount { engine, mount, path, .. } = target else {
        return Err(Error::internal("the cubbyhole mount is missing"));
    };
    let token_id = rows::encode(hash);
    let request = conclave_mount::Request {
        body,
        caller: conclave_mount::Caller { token_id, ..conclave_mount::Caller::default() },
        ..request::without_body(operation, &path)
    };
    engine.handle(&request, &mut mounts::MountStorage::new(tx, &mount)).await
}
