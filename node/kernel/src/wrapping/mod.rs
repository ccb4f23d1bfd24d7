//! Response wrapping: in place of an answer the caller gets a token that opens it, once.
//!
//! ```text
//! tokens/<hash>                       the wrapping token: an orphan of one use
//! cubbyhole tokens/<hash>/response    {"response": "<the answer, as HTTP has it>"}
//! ```
//!
//! Both are part of the entry of the request whose answer it is. Whoever opens the answer takes it away
//! in the entry that costs the token its use: of any number of callers on any nodes, one is told. What
//! stays of the token until its time is over is a mark. It tells a second use from a word that never
//! was a token: the caller hears the same, and an alarm is raised.

mod answer;
mod open;
mod seal;
mod wish;

pub(crate) use open::{Closed, in_its_words, not_valid};
pub(crate) use seal::{WrapInfo, check_target, conclude, placeholder, rewrap};
pub use wish::{Wrap, WrapFormat};

use bytes::Bytes;
use conclave_barrier::Transaction;

use crate::canonical::CanonicalPath;
use crate::mounts::Target;
use crate::{Core, Error, Operation, call, rows, storage};

/// The alarm of whoever comes second: the answer was seen by somebody else.
pub(crate) const SECOND_USE: &str = "wrapping_token_used_twice";

/// Wraps what a client sends.
const WRAP_PATH: &str = "sys/wrapping/wrap";

/// Asks the engine of cubbyholes about the wrapped answer of the token with this hash, where that
/// token itself would find it.
async fn cubbyhole(
    core: &Core,
    hash: &[u8; 32],
    operation: Operation,
    body: Bytes,
    tx: &mut Transaction,
) -> Result<conclave_mount::Response, Error> {
    let path = CanonicalPath::new("cubbyhole/response", operation)?;
    let target = core.mounts.at(tx)?.route(&path, operation, &core.engines)?;
    let Target::Mount { engine, mount, path, .. } = target else {
        return Err(Error::internal("the cubbyhole mount is missing"));
    };
    let token_id = rows::encode(hash);
    let request = conclave_mount::Request {
        body,
        caller: conclave_mount::Caller { token_id, ..conclave_mount::Caller::default() },
        ..call::unread(operation, &path)
    };
    engine.handle(&request, &mut storage::MountStorage::new(tx, &mount)).await
}
